// The "Jobs" view: the jobs of Timetable, Once, Celery and APScheduler, with their next and last runs.
// With the path of a job in its URL, the view shows the runs of that job instead.

import { read, readLines } from "../api.js";
import { button, element } from "../dom.js";
import { live } from "../live.js";
import { count, number } from "../format.js";
import { hiddenNotes } from "../partial.js";
import { JobCard } from "./job_card.js";
import { JobRuns } from "./job_runs.js";
import { Poller } from "./poller.js";

export class JobsPage {
    /** The argument is the response of /api/console. */
    constructor({ writable }) {
        this.writable = writable;
        this.status = element("p", { class: "soft", role: "status" });
        this.list = element("div", {});
        const searchButton = button("Search again", { onclick: () => this.show() });
        const head = element("div", { class: "page-head" }, element("h1", {}, "Jobs"), this.status, searchButton);
        this.container = element("section", { class: "page" });
        this.poller = new Poller(this.container, () => {
            if (this.runs.path) return this.runs.refresh();
            return this.isComplete ? this.refresh() : this.search();
        });
        this.notes = element("div");
        this.overview = [head, this.notes, this.list];
        this.runs = new JobRuns();
        this.container.append(head, this.runs.head, this.poller.warning, this.notes, this.list, this.runs.body);
        this.cards = new Map(); // path of the timetable -> JobCard
        live.addEventListener("outage", () => (this.isComplete = false));
    }

    show(path = "/") {
        const job = path === "/" ? null : path;
        this.runs.select(job);
        for (const part of this.overview) part.hidden = job !== null;
        if (job) this.searching?.abort();
        this.isComplete = false;
        return this.poller.start();
    }

    hide() {
        this.poller.stop();
        this.searching?.abort();
    }

    /** Finds all timetables. The cards of the previous search stay until the first result arrives. */
    async search() {
        this.searching?.abort();
        const { signal } = (this.searching = new AbortController());
        let isFirst = true;
        for await (const { path, seen, end, hidden } of readLines("timetables", {}, signal)) {
            if (isFirst) {
                this.cards.clear();
                this.list.replaceChildren();
            }
            isFirst = false;
            this.notes.replaceChildren(...hiddenNotes("jobs", hidden));
            if (path) await this.draw(path, signal);
            this.status.textContent = end
                ? `${count(this.cards.size, "group")} of jobs in ${count(seen, "znode")}`
                : `searched ${number(seen)} znodes …`;
        }
        if (this.cards.size === 0 && !this.notes.hasChildNodes()) this.list.replaceChildren(emptyMessage());
        this.isComplete = true;
    }

    refresh() {
        return Promise.all([...this.cards.keys()].map((path) => this.draw(path, this.searching.signal)));
    }

    async draw(path, signal) {
        const response = await read("timetable", { path }, signal);
        if (!this.cards.has(path)) {
            const card = new JobCard(path, this);
            this.cards.set(path, card);
            this.list.append(card.container);
        }
        this.cards.get(path).update(response);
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

function emptyMessage() {
    return element(
        "div",
        { class: "empty" },
        element("p", {}, "There are no jobs."),
        element("p", {}, "The jobs of Timetable, Once, “coord once”, Celery and APScheduler appear here."),
    );
}
