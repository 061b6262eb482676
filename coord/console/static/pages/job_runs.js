// The part of the "Jobs" view that lists the runs of one job, as `coord jobs PATH` does.

import { read } from "../api.js";
import { element } from "../dom.js";
import { dateTime } from "../format.js";
import { hiddenNotes } from "../partial.js";
import { linkTo } from "../routes.js";

/** Joins the words that the server has sent. A number among them is a time in milliseconds. */
export function phrase(parts) {
    return parts.map((part) => (typeof part === "number" ? dateTime(part) : part)).join(" ");
}

export class JobRuns {
    path = null;
    head = element("div", { class: "page-head job-runs-head" });
    body = element("section", { class: "card job-runs" });
    #text = null;

    /** `showGroup` is called with the selected path if that znode is not a job. */
    constructor(showGroup) {
        this.showGroup = showGroup;
    }

    /** Selects the job whose runs `refresh` reads. With null, the list is hidden. */
    select(path) {
        this.path = path;
        this.#text = null;
        this.head.hidden = path === null;
        this.body.hidden = true;
        this.body.replaceChildren();
        this.head.replaceChildren();
        if (path === null) return;
        this.head.append(
            element("h1", {}, "Runs of ", element("span", { class: "mono" }, path)),
            element("a", { href: linkTo("jobs") }, "All jobs"),
            element("a", { href: linkTo("tree", path) }, "Show the znode"),
        );
    }

    async refresh() {
        const { path } = this;
        const { runs, hidden } = await read("runs", { path });
        const text = JSON.stringify([runs, hidden]);
        if (path !== this.path || text === this.#text) return; // redrawing would lose the user's text selection
        this.#text = text;
        if (runs === null) return this.showGroup(path);
        const notes = hiddenNotes("runs", hidden);
        if (runs.length > 0) this.body.replaceChildren(table(runs), ...notes);
        else if (hidden) this.body.replaceChildren(...notes);
        else this.body.replaceChildren(element("p", { class: "empty" }, "No run has been recorded yet."));
        this.body.hidden = false;
    }
}

/** Says which times the runs have, because not every scheduler stores the scheduled time. */
function timeHeading(runs) {
    const kinds = [...new Set(runs.map((run) => run.time_kind))].join(" or ");
    return `${kinds[0].toUpperCase()}${kinds.slice(1)} time`;
}

function table(runs) {
    const head = [timeHeading(runs), "Outcome"].map((name) => element("th", { scope: "col" }, name));
    const rows = runs.map(({ time, description }) =>
        element("tr", {}, element("td", {}, phrase(time)), element("td", {}, description)),
    );
    return element(
        "div",
        { class: "wide-table" },
        element("table", {}, element("thead", {}, element("tr", {}, head)), element("tbody", {}, rows)),
    );
}
