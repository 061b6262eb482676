// The search of the tree behind the Status, Locks, Jobs and Kafka views, with its age and its "Search again" button.
//
// A search runs when the user opens the view or asks for it. It repeats by itself only while the view is visible, and
// only if it was small, because no watch reports a new recipe and a large search would load the servers.

import { readLines } from "../api.js";
import { button, element } from "../dom.js";
import { count, duration, number } from "../format.js";
import { hiddenNotes } from "../partial.js";
import { setText } from "./in_place.js";
import { Poller } from "./poller.js";

const SMALL_SEARCH = 1000; // znodes
const PAUSE_MIN = 5000; // ms
const PAUSE_MAX = 60_000; // ms
const PAUSE_FACTOR = 10; // a few znodes can be slow to read, for example if they lead to a large cluster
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
    #isRequested = false; // whether the user is waiting for a result
    #dueAt = Infinity;
    #shownAt = null; // the start of the search whose result is shown
    #error = null;
    #ageTimer = 0;
    #pointed = null; // the button of the list that is under the pointer

    /**
     * `subject` is a plural such as "locks". `view` has a `container`, a `list`, and these methods:
     * - `add(line, {startedAt, signal})` appends a result, unless it is shown already. It may be async.
     * - `finish({lines, last, isRequested})` removes what the search has not found, and returns a summary.
     * - `clear()` removes all results.
     * - `refresh()` is async, and keeps the shown results current between searches. It is optional.
     * - `releaseLayout()` is called when the pointer leaves a button of the list. It is optional.
     */
    constructor(view, endpoint, subject) {
        Object.assign(this, { view, endpoint, subject });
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
        this.#isRequested = true;
        this.#dueAt = root === null ? Infinity : 0;
        this.controls.hidden = root === null;
        this.#showAge();
        this.#ageTimer = setInterval(() => this.#showAge(), AGE_INTERVAL);
        return this.poller.start();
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
        this.#running = new AbortController();
        const { signal } = this.#running;
        const search = { startedAt: Date.now(), seen: 0 };
        const error = await this.#search(search, signal).catch((error) => error);
        if (signal.aborted) return;
        const pause = error ? 0 : Math.min(PAUSE_MAX, PAUSE_FACTOR * (Date.now() - search.startedAt));
        if (search.seen <= SMALL_SEARCH) this.#dueAt = Date.now() + Math.max(PAUSE_MIN, pause);
        const changesWarning = Boolean(error || this.#error);
        this.#error = error;
        if (changesWarning) this.poller.start();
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
            } else if (this.#isRequested) this.status.textContent = `searched ${number(line.seen)} znodes …`;
        }
        signal.throwIfAborted();
        if (!last) throw new Error("The search ended early.");
        this.#finish(search, lines, last);
    }

    #finish({ startedAt, seen }, lines, last) {
        if (!this.#isRequested && this.isPointingAtButton) return; // the button must not move
        const summary = this.view.finish({ lines, last, isRequested: this.#isRequested });
        const limit = seen > SMALL_SEARCH ? ", too many to search again automatically" : "";
        setText(this.status, `${summary} in ${count(seen, "znode")}${limit}`);
        const notes = hiddenNotes(this.subject, last.hidden);
        if (this.notes.textContent !== (notes[0]?.textContent ?? "")) this.notes.replaceChildren(...notes);
        this.#isRequested = false;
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
