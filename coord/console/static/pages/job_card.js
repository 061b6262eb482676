// The card of the "Jobs" view that lists the jobs below one znode. The server supplies the words of `coord jobs`.
//
// A button must not move under the pointer. The columns therefore have fixed widths, and rows are updated in place.
// While the pointer is on the buttons of any job, rows keep their heights, and none is added or removed.

import { element } from "../dom.js";
import { timeAgo } from "../format.js";
import { hiddenNotes } from "../partial.js";
import { linkTo } from "../routes.js";
import { JobButtons } from "./job_buttons.js";
import { phrase } from "./job_runs.js";

const NONE = "–";
const COLUMNS = ["Job", "Scheduler", "Schedule", "Status", "Last run"];
const WARNING_STATES = ["abandoned", "not served", "failed"];

export class JobCard {
    #rows = new Map(); // `keyOf` the job -> JobRow
    #notes = element("div");
    #body = element("tbody");
    #response = null;
    #isBehind = false; // whether a change of the layout is waiting for the pointer to leave

    /** `page` is the JobsPage. */
    constructor(path, page) {
        this.page = page;
        const names = page.writable ? [...COLUMNS, ""] : COLUMNS;
        const head = element("tr", {}, names.map((name) => element("th", { scope: "col" }, name)));
        this.container = element(
            "section",
            { class: "card timetable" },
            element("div", { class: "card-head" }, element("h2", { class: "mono" }, path)),
            element("div", { class: "wide-table" }, element("table", {}, element("thead", {}, head), this.#body)),
            this.#notes,
        );
    }

    /** The argument is the response of /api/timetable. */
    update(response) {
        if (JSON.stringify(response) === JSON.stringify(this.#response)) return;
        this.#isBehind = this.#response !== null && this.page.isPointingAtButtons;
        this.#response = response;
        if (!this.#isBehind) return this.#draw();
        for (const row of this.#rows.values()) row.keepHeight();
        for (const job of response.jobs) this.#rows.get(keyOf(job))?.update(job);
    }

    catchUp() {
        if (this.#isBehind) this.#draw();
        this.#isBehind = false;
    }

    #draw() {
        const { jobs, hidden } = this.#response;
        const keys = new Set(jobs.map(keyOf));
        for (const [key, row] of this.#rows) {
            if (keys.has(key)) continue;
            row.container.remove();
            this.#rows.delete(key);
        }
        let following = this.#body.firstChild;
        for (const job of jobs) {
            const row = this.#rows.get(keyOf(job)) ?? new JobRow(job, this.page);
            this.#rows.set(keyOf(job), row);
            row.releaseHeight();
            row.update(job);
            if (row.container === following) following = following.nextSibling;
            else this.#body.insertBefore(row.container, following);
        }
        this.#notes.replaceChildren(...hiddenNotes("jobs", hidden));
    }
}

/** A job of Timetable and one of Once can have the same path. */
function keyOf(job) {
    return `${job.kind} ${job.path}`;
}

class JobRow {
    #cells = COLUMNS.map(() => element("div", { class: "job-cell" }));
    #text = null;

    constructor(job, page) {
        this.buttons = page.writable && job.kind === "Timetable" ? new JobButtons(job.path, page) : null;
        this.container = element(
            "tr",
            {},
            this.#cells.map((cell, index) => element("td", { "data-label": index > 0 && COLUMNS[index] }, cell)),
            page.writable && element("td", {}, this.buttons?.container),
        );
    }

    update(job) {
        const text = JSON.stringify(job);
        if (text === this.#text) return; // redrawing would lose the user's text selection
        this.#text = text;
        this.container.classList.toggle("row-warn", WARNING_STATES.includes(job.state));
        contentsOf(job).forEach((content, index) => this.#cells[index].replaceChildren(...content));
        this.buttons?.update(job);
    }

    keepHeight() {
        for (const cell of this.#cells) cell.style.height ||= `${cell.getBoundingClientRect().height}px`;
    }

    releaseHeight() {
        for (const cell of this.#cells) cell.style.height = "";
    }
}

/** Returns the content of each of the `COLUMNS`. */
function contentsOf({ name, path, kind, is_coord_once, words, last }) {
    const status = [words.run, words.requested, words.next].filter((parts) => parts.length > 0);
    const lastTime = last?.ended_ms || last?.began_ms;
    const age = lastTime ? element("div", { class: "soft" }, timeAgo(lastTime)) : "";
    return [
        [element("a", { href: linkTo("jobs", path), title: path }, name)],
        [is_coord_once ? "coord once" : kind],
        [element("span", { class: "mono" }, words.schedule || NONE)],
        status.length > 0 ? status.map((parts) => element("div", {}, phrase(parts))) : [NONE],
        last ? [phrase(words.last), age] : ["none yet"],
    ];
}
