// The buttons that control one job of a timetable. Each keeps its place, whatever the job does.

import { send } from "../api.js";
import { openDialog } from "../dialog.js";
import { button, element } from "../dom.js";
import { dateTime } from "../format.js";
import { notice, reportError } from "../notices.js";
import { phrase } from "./job_runs.js";

const CONFIRMATIONS = {
    start: "Requested a run of",
    pause: "Paused",
    resume: "Resumed",
    skip: "Skipped the run of",
};

export class JobButtons {
    #job = null;
    #isSending = false;

    /** `page` is the JobsPage. */
    constructor(path, page) {
        Object.assign(this, { path, page });
        this.start = this.#button("Start now", "start", () => this.#send("start"));
        this.pause = this.#button("Pause", "pause", () => this.#send(this.#job.paused_by ? "resume" : "pause"));
        this.skip = this.#button("Skip this run", "skip", () => this.#job.run && this.#confirmSkip(this.#job));
        this.container = element(
            "div",
            {
                class: "job-actions",
                onpointerenter: () => page.pointAt(this.container),
                onpointerleave: () => page.pointAt(null),
            },
            this.start,
            this.pause,
            this.skip,
        );
    }

    update(job) {
        this.#job = job;
        this.start.style.visibility = job.is_coord_once ? "hidden" : "";
        const label = job.paused_by ? "Resume" : "Pause";
        if (this.pause.textContent !== label) this.pause.firstChild.textContent = label;
        this.skip.setAttribute("aria-disabled", !job.run); // `disabled` would remove the focus
    }

    /** Returns a button that acts once for a double click, and once for a key that is held down. */
    #button(text, name, act) {
        return button(text, {
            class: `button job-${name}`,
            name: `${name} ${this.path}`,
            onclick: (event) => event.detail <= 1 && !this.#isSending && act(),
            onkeydown: (event) => event.repeat && event.key === "Enter" && event.preventDefault(),
        });
    }

    async #send(order) {
        this.#isSending = true;
        await this.#request(order).catch(reportError);
        this.#isSending = false;
    }

    async #request(order, fields = {}) {
        await send("POST", "timetable", { path: this.path, order, ...fields });
        notice(`${CONFIRMATIONS[order]} ${this.path}`);
        this.page.refresh().catch(reportError);
    }

    #confirmSkip({ run, run_id, words }) {
        const content = [
            element(
                "p",
                {},
                "The run of ",
                element("strong", { class: "mono" }, this.path),
                ` for ${dateTime(run.due_s * 1000)}: ${phrase(words.run)}.`,
            ),
            element("p", {}, "If it is still running, its worker cancels it. It will not be repeated."),
        ];
        openDialog("Skip this run?", content, {
            text: "Skip run",
            kind: "bad",
            run: () => this.#request("skip", { run_id }),
        });
    }
}
