// The "Jobs" view: the jobs of Timetable, Once, Celery and APScheduler, with their next and last runs.

import { read, readLines, send } from "../api.js";
import { linkTo } from "../routes.js";
import { button, element } from "../dom.js";
import { live } from "../live.js";
import { notice, reportError } from "../notices.js";
import { count, dateTime, number, timeAgo } from "../format.js";
import { hiddenNotes } from "../partial.js";
import { Poller } from "./poller.js";

const NONE = "–";
const CONFIRMATIONS = {
    start: "Requested a run of",
    pause: "Paused",
    resume: "Resumed",
    skip: "Skipped the current run of",
};

export class JobsPage {
    /** The argument is the response of /api/console. */
    constructor({ writable }) {
        this.writable = writable;
        this.status = element("p", { class: "soft", role: "status" });
        this.list = element("div", {});
        const searchButton = button("Search again", { onclick: () => this.show() });
        const head = element("div", { class: "page-head" }, element("h1", {}, "Jobs"), this.status, searchButton);
        this.container = element("section", { class: "page" });
        this.poller = new Poller(this.container, () => (this.isComplete ? this.refresh() : this.search()));
        this.notes = element("div");
        this.container.append(head, this.poller.warning, this.notes, this.list);
        this.cards = new Map(); // path of the timetable -> card
        live.addEventListener("outage", () => (this.isComplete = false));
    }

    show() {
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
        const { jobs, hidden } = await read("timetable", { path }, signal);
        const text = JSON.stringify([jobs, hidden]);
        const existing = this.cards.get(path);
        if (existing?.text === text) return; // redrawing would lose the user's text selection
        const card = element(
            "section",
            { class: "card timetable" },
            element("div", { class: "card-head" }, element("h2", { class: "mono" }, path)),
            element("div", { class: "wide-table" }, this.table(jobs)),
            hiddenNotes("jobs", hidden),
        );
        if (existing) existing.card.replaceWith(card);
        else this.list.append(card);
        this.cards.set(path, { card, text });
    }

    table(jobs) {
        const head = ["Job", "Scheduler", "Schedule", "Next run", "Last run", ""].map((name) =>
            element("th", { scope: "col" }, name),
        );
        const rows = jobs.map((job) => {
            const actionButtons = this.writable && job.kind === "Timetable" && this.actionButtons(job);
            return element(
                "tr",
                { class: job.last && job.last.outcome !== "done" ? "row-warn" : null },
                element("td", {}, element("a", { href: linkTo("tree", job.path) }, job.name)),
                element("td", { "data-label": "Scheduler" }, job.is_coord_once ? "coord once" : job.kind),
                element("td", { class: "mono", "data-label": "Schedule" }, schedules(job) || NONE),
                element("td", { "data-label": "Next run" }, nextRun(job)),
                element("td", { "data-label": "Last run" }, element("span", {}, lastRun(job))),
                element("td", {}, actionButtons && element("div", { class: "job-actions" }, actionButtons)),
            );
        });
        return element(
            "table",
            {},
            element("thead", {}, element("tr", {}, head)),
            element("tbody", {}, rows),
        );
    }

    actionButtons(job) {
        const { path } = job;
        const actionButton = (text, name) =>
            button(text, {
                class: "button",
                name: `${name === "resume" ? "pause" : name} ${path}`, // Resume inherits the focus of Pause
                onclick: async () => {
                    try {
                        await send("POST", "timetable", { path, order: name });
                        notice(`${CONFIRMATIONS[name]} ${path}`);
                        await this.refresh();
                    } catch (error) {
                        reportError(error);
                    }
                },
            });
        return [
            !job.is_coord_once && actionButton("Start now", "start"),
            job.paused_by ? actionButton("Resume", "resume") : actionButton("Pause", "pause"),
            job.run && actionButton("Skip this run", "skip"),
        ];
    }
}

/** An interval is stored in seconds, such as "every 3600", and is shown with a unit, such as "every 1h". */
function schedules(job) {
    const withUnit = (_, seconds) => {
        if (seconds % 3600 === 0) return `every ${seconds / 3600}h`;
        if (seconds % 60 === 0) return `every ${seconds / 60}m`;
        return `every ${seconds}s`;
    };
    return job.schedules.map((schedule) => schedule.replace(/^every (\d+)$/, withUnit)).join("; ");
}

function nextRun({ kind, run, paused_by, next_due }) {
    if (run) return run.worker ? `${run.outcome}, ${run.worker}` : run.outcome;
    if (paused_by) return `paused by ${paused_by}`;
    if (kind !== "Timetable") return NONE; // only the program knows the next run
    return next_due ? dateTime(Date.parse(next_due)) : "unknown";
}

function lastRun({ last }) {
    if (!last) return "none yet";
    const worker = last.worker && ` by ${last.worker}`;
    return [`${last.outcome}${worker} `, timeAgo(last.began_ms), last.error && `: ${last.error}`];
}

function emptyMessage() {
    return element(
        "div",
        { class: "empty" },
        element("p", {}, "There are no jobs."),
        element("p", {}, "The jobs of Timetable, Once, “coord once”, Celery and APScheduler appear here."),
    );
}
