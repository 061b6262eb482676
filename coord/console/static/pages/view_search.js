// The search of the tree behind the Status, Locks, Jobs and Kafka views, with its age and its "Search again" button.
//
// A search runs when the user opens the view or asks for it, and after an outage. No watch reports a new recipe, and a
// periodic search would load the servers: even a few znodes can have much data, or lead to a large cluster.

import { readLines } from "../api.js";
import { button, element } from "../dom.js";
import { count, duration, number } from "../format.js";
import { live } from "../live.js";
import { hiddenNotes } from "../partial.js";
import { setText } from "./in_place.js";
import { Poller } from "./poller.js";

const RETRY_PAUSE = 5000; // ms
const AGE_INTERVAL = 1000; // ms

export class ViewSearch {
    status = element("p", { class: "soft", role: "status" });
    notes = element("div");
    #age = element("span", { class: "search-age" });
    controls = element(
        "div",
        { class: "search-controls" },
        this.#age,
        button("Search again", { onclick: () => this.start(this.#root) }),
    );
    #root = null;
    #running = null; // the AbortController of the search in progress
    #dueAt = Infinity;
    #shownAt = null; // the start of the search whose result is shown
    #error = null;
    #ageTimer = 0;
    #pointed = null; // the button of the list that is under the pointer

    /**
     * `subject` is a plural such as "locks". `view` has a `container`, a `list`, and these methods:
     * - `add(line, {startedAt, signal})` appends a result, unless it is shown already. It may be async.
     * - `finish({lines, last})` removes what the search has not found, and returns a summary.
     * - `clear()` removes all results.
     * - `refresh()` is async, and keeps the shown results current between searches. It is optional.
     * - `releaseLayout()` is called when the pointer leaves a button of the list. It is optional.
     */
    constructor(view, endpoint, subject) {
        Object.assign(this, { view, endpoint, subject });
        live.addEventListener("recovered", () => this.#makeDue()); // before the poller's own listener
        this.poller = new Poller(view.container, () => this.#poll());
        view.list.addEventListener("pointerover", ({ target }) => this.#pointAt(target.closest("button")));
        view.list.addEventListener("pointerleave", () => this.#pointAt(null));
    }

    get isPointingAtButton() {
        return this.#pointed?.isConnected ?? false;
    }

    #pointAt(button) {
        if (this.#pointed && !button) this.view.releaseLayout?.();
        this.#pointed = button;
    }

    /** Searches the subtree of `root`. With null, the view is only refreshed. */
    start(root) {
        this.stop();
        if (root !== this.#root) this.forget();
        this.#root = root;
        this.#makeDue();
        this.controls.hidden = root === null;
        this.#showAge();
        this.#ageTimer = setInterval(() => this.#showAge(), AGE_INTERVAL);
        return this.poller.start();
    }

    #makeDue() {
        this.#dueAt = this.#root === null ? Infinity : 0;
    }

    stop() {
        this.poller.stop();
        this.#running?.abort();
        clearInterval(this.#ageTimer);
    }

    /** Removes the result of the last search. */
    forget() {
        this.#shownAt = null;
        this.#error = null;
        this.status.textContent = "";
        this.notes.replaceChildren();
        this.view.clear();
    }

    async #poll() {
        if (Date.now() >= this.#dueAt) this.#run(); // the view is also refreshed during a long search
        await this.view.refresh?.();
        if (this.#error) throw this.#error;
    }

    async #run() {
        this.#dueAt = Infinity;
        this.#running?.abort();
        this.#running = new AbortController();
        const { signal } = this.#running;
        const search = { startedAt: Date.now(), seen: 0 };
        const error = await this.#search(search, signal).catch((error) => error);
        if (signal.aborted) return;
        const changesWarning = Boolean(error || this.#error);
        if (error?.kind === "no_node" && error.details.path === this.#root) this.#showMissingRoot();
        else this.#error = error;
        if (error && search.seen === 0) this.#dueAt = Date.now() + RETRY_PAUSE; // as during an outage
        if (changesWarning) this.poller.start();
    }

    #showMissingRoot() {
        this.forget();
        this.notes.append(element("p", { class: "partial", role: "alert" }, `There is no znode at ${this.#root}.`));
    }

    async #search(search, signal) {
        const lines = [];
        let last = null;
        for await (const line of readLines(this.endpoint, { below: this.#root }, signal)) {
            signal.throwIfAborted();
            search.seen = line.seen ?? search.seen;
            if (line.end) last = line;
            else if (!line.seen) {
                lines.push(line);
                await this.view.add(line, { startedAt: search.startedAt, signal });
            } else this.status.textContent = `searched ${number(line.seen)} znodes …`;
        }
        signal.throwIfAborted();
        if (!last) throw new Error("The search ended early.");
        this.#finish(search, lines, last);
    }

    #finish({ startedAt, seen }, lines, last) {
        const summary = this.view.finish({ lines, last });
        setText(this.status, `${summary} in ${count(seen, "znode")}`);
        this.notes.replaceChildren(...hiddenNotes(this.subject, last.hidden));
        this.#shownAt = startedAt;
        this.#showAge();
    }

    #showAge() {
        setText(this.#age, this.#shownAt === null ? "" : `Searched ${duration(Date.now() - this.#shownAt)} ago`);
    }
}

/** Returns the message for a search without results. It is hidden at first. */
export function nothingFound(subject, explanation) {
    return element(
        "div",
        { class: "empty", hidden: true },
        element("p", {}, `The last search found no ${subject}.`),
        element("p", {}, explanation),
    );
}
