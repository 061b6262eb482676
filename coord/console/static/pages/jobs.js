// The "Jobs" view: the jobs of Timetable, Once, Celery and APScheduler, with their next and last runs.
// With the path of a job in its URL, the view shows the runs of that job instead. With another path, it shows the
// jobs below that znode.

import { read } from "../api.js";
import { element } from "../dom.js";
import { count } from "../format.js";
import { linkTo } from "../routes.js";
import { keepCards } from "./in_place.js";
import { JobCard } from "./job_card.js";
import { JobRuns } from "./job_runs.js";
import { nothingFound, ViewSearch } from "./view_search.js";

export class JobsPage {
    /** The argument is the response of /api/console. */
    constructor({ writable }) {
        this.writable = writable;
        this.list = element("div");
        this.empty = nothingFound("jobs", "The jobs of Timetable, Once, “coord once”, Celery and APScheduler appear here.");
        this.container = element("section", { class: "page" });
        this.search = new ViewSearch(this, "timetables", "jobs");
        const { status, controls, poller, notes } = this.search;
        this.title = element("h1");
        this.allJobs = element("a", { href: linkTo("jobs") }, "All jobs");
        this.head = element("div", { class: "page-head" }, this.title, this.allJobs, status, controls);
        this.runs = new JobRuns((path) => this.#showGroup(path));
        this.container.append(this.head, this.runs.head, poller.warning, notes, this.list, this.empty, this.runs.body);
        this.cards = new Map(); // path of the timetable -> JobCard
    }

    show(path) {
        if (path === "/") return this.#showGroup(path);
        this.runs.select(path);
        this.head.hidden = true;
        return this.search.start(null);
    }

    #showGroup(path) {
        this.runs.select(null);
        this.title.textContent = path === "/" ? "Jobs" : `Jobs below ${path}`;
        this.allJobs.hidden = path === "/";
        this.head.hidden = false;
        return this.search.start(path);
    }

    hide() {
        this.runs.select(null); // a late response must not start a search
        this.search.stop();
    }

    clear() {
        keepCards(this.list, this.cards, []);
        this.empty.hidden = true;
    }

    async add({ path }, { signal }) {
        if (this.cards.has(path)) return;
        const card = new JobCard(path, this);
        card.update(await read("timetable", { path }, signal));
        this.cards.set(path, card);
        this.list.append(card.container);
        this.empty.hidden = true;
    }

    finish({ lines, last }) {
        keepCards(
            this.list,
            this.cards,
            lines.map(({ path }) => path),
        );
        this.empty.hidden = this.cards.size > 0 || Boolean(last.hidden);
        return `${count(this.cards.size, "group")} of jobs`;
    }

    refresh() {
        if (this.runs.path) return this.runs.refresh();
        return Promise.all([...this.cards].map(async ([path, card]) => card.update(await read("timetable", { path }))));
    }

    /** Whether the pointer is on the buttons of a job, which must then stay where they are. */
    get isPointingAtButtons() {
        return this.pointedButtons?.isConnected ?? false;
    }

    /** Called with the buttons of a job when the pointer enters them, and with null when it leaves them. */
    pointAt(buttons) {
        this.pointedButtons = buttons;
        if (buttons === null) for (const card of this.cards.values()) card.catchUp();
    }
}
