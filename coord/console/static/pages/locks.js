// The view "Locks": who holds each lock, and who waits for it. It searches all znodes, and then follows them.

import { read, readLines } from "../api.js";
import { linkTo, parentOf } from "../address.js";
import { button, element } from "../dom.js";
import { live } from "../live.js";
import { count, number, timeAgo } from "../words.js";
import { Poller } from "./poller.js";
import { openRelease } from "./release.js";

const SHOWN = 5; // waiting ones, before the rest is folded

export class LocksPage {
    /** `facts`: see `Console.describe`. */
    constructor({ writable }) {
        this.writable = writable;
        this.status = element("p", { class: "soft", role: "status" });
        this.list = element("div", { class: "locks" });
        const again = button("Search again", { onclick: () => this.show() });
        const head = element("div", { class: "page-head" }, element("h1", {}, "Locks"), this.status, again);
        this.box = element("section", { class: "page" });
        // Watches keep the cards current, so the poller only repeats the search after a failure.
        this.poller = new Poller(this.box, async () => this.isComplete || this.search());
        this.box.append(head, this.poller.warning, this.list);
        this.cards = new Map(); // path -> {card, paths}
        live.addEventListener("znode", ({ detail }) => this.changed(detail));
        live.addEventListener("outage", () => (this.isComplete = false));
    }

    show() {
        this.isComplete = false;
        return this.poller.start();
    }

    hide() {
        this.poller.stop();
        this.searching?.abort();
        this.cards.clear();
        this.list.replaceChildren();
        live.watch("locks", []);
    }

    /** Finds all locks. The cards of the previous search stay until the first result arrives. */
    async search() {
        this.searching?.abort();
        this.searching = new AbortController();
        let isFirst = true;
        for await (const { lock, seen, end } of readLines("locks", {}, this.searching.signal)) {
            if (isFirst) {
                this.cards.clear();
                this.list.replaceChildren();
            }
            isFirst = false;
            if (lock) this.draw(lock);
            const found = this.cards.size ? count(this.cards.size, "lock") : "none yet";
            this.status.textContent = end
                ? `${count(this.cards.size, "lock")} in ${count(seen, "znode")}`
                : `${found} · searched ${number(seen)} znodes …`;
        }
        if (this.cards.size === 0) this.list.replaceChildren(nothing());
        this.isComplete = true;
    }

    draw(lock) {
        const places = [...lock.holders, ...lock.waiting];
        const card = lockCard(lock, this.writable);
        const known = this.cards.get(lock.path);
        if (known) {
            card.classList.add("flash");
            known.card.replaceWith(card);
        } else this.list.append(card);
        this.cards.set(lock.path, {
            card,
            drawn: JSON.stringify(lock),
            paths: new Set([lock.path, ...places.map((one) => parentOf(one.path))]),
            seen: known?.seen ?? new Map(),
        });
        live.watch(
            "locks",
            [...this.cards.values()].flatMap(({ paths }) => [...paths]),
        );
    }

    /** Someone came or went: perhaps before the first message of a path, which tells only how it is. */
    async changed({ path, stat }) {
        for (const [lock, { paths, seen }] of this.cards) {
            if (!paths.has(path) || (seen.has(path) && seen.get(path) === stat?.cversion)) continue;
            seen.set(path, stat?.cversion);
            await read("lock", { path: lock }).then(
                (found) => this.redraw(found),
                () => this.box.isConnected && this.show(),
            );
        }
    }

    redraw(lock) {
        const known = this.cards.get(lock.path);
        if (known && known.drawn !== JSON.stringify(lock)) this.draw(lock);
    }
}

function lockCard({ path, holders, waiting }, writable) {
    const rows = waiting.map((one, at) => place(one, String(at + 1), "waiting"));
    const rest = rows.splice(SHOWN);
    return element(
        "section",
        { class: "card lock" },
        element(
            "div",
            { class: "card-head" },
            element("h2", { class: "mono" }, element("a", { href: linkTo("tree", path) }, path)),
            waiting.length > 0 &&
                element("span", { class: "badge badge-warn" }, `${number(waiting.length)} waiting`),
        ),
        element(
            "ul",
            { class: "places" },
            holders.map((one) => place(one, null, "holding", writable && (() => openRelease(path, one)))),
            holders.length === 0 && element("li", { class: "soft" }, "This lock is not held."),
            rows,
        ),
        rest.length > 0 &&
            element(
                "details",
                { class: "more" },
                element("summary", {}, `${number(rest.length)} more`),
                element("ul", { class: "places" }, rest),
            ),
    );
}

/** `release` asks whether to end a holder's hold; false if that is impossible. */
function place({ who, path, kind, since_ms, session }, mark, verb, release = false) {
    const what = kind === "read" || kind === "write" ? `${verb} (${kind})` : verb;
    return element(
        "li",
        { class: mark === null ? "holder" : "" },
        element("span", { class: "place-mark", "aria-hidden": "true" }, mark),
        element(
            "a",
            { class: "place-who", href: linkTo("tree", path), title: `${who}\nsession ${session}` },
            who,
        ),
        element("span", { class: "soft" }, what, " · requested ", timeAgo(since_ms)), // no server knows since when it holds
        release && button("Release", { class: "button release", name: path, onclick: release }),
    );
}

function nothing() {
    return element(
        "div",
        { class: "empty" },
        element("p", {}, "No locks are held or requested."),
        element("p", {}, "Locks, semaphores and elections appear here, whether they use coord, kazoo or Curator."),
    );
}
