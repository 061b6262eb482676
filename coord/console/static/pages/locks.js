// The "Locks" view: the holders and waiters of each lock. It searches all znodes once, and then watches the locks.

import { read, readLines } from "../api.js";
import { linkTo } from "../routes.js";
import { button, element } from "../dom.js";
import { live } from "../live.js";
import { count, number, timeAgo } from "../format.js";
import { hiddenNotes } from "../partial.js";
import { Poller } from "./poller.js";
import { openRelease } from "./release.js";

const WAITERS_SHOWN = 5; // further waiters are collapsed

export class LocksPage {
    /** The argument is the response of /api/console. */
    constructor({ writable }) {
        this.writable = writable;
        this.status = element("p", { class: "soft", role: "status" });
        this.list = element("div", { class: "locks" });
        const searchButton = button("Search again", { onclick: () => this.show() });
        this.limitNote = element("p", { class: "soft", "aria-live": "polite", hidden: true });
        const title = element("h1", {}, "Locks");
        const head = element("div", { class: "page-head" }, title, this.status, this.limitNote, searchButton);
        this.container = element("section", { class: "page" });
        // Watches keep the cards current, so the poller only repeats the search after a failure.
        this.poller = new Poller(this.container, async () => this.isComplete || this.search());
        this.notes = element("div");
        this.container.append(head, this.poller.warning, this.notes, this.list);
        this.cards = new Map(); // path -> {card, paths}
        this.latestReads = new Map(); // path -> the latest request, whose response may overtake an earlier one
        live.addEventListener("znode", ({ detail }) => this.changed(detail));
        live.addEventListener("unwatched", ({ detail }) => this.markUnwatched(detail));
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
        this.latestReads.clear();
        live.watch("locks", []);
    }

    /** Finds all locks. The cards of the previous search stay until the first result arrives. */
    async search() {
        this.searching?.abort();
        this.searching = new AbortController();
        let isFirst = true;
        for await (const { lock, seen, end, hidden } of readLines("locks", {}, this.searching.signal)) {
            if (isFirst) {
                this.cards.clear();
                this.list.replaceChildren();
            }
            isFirst = false;
            this.notes.replaceChildren(...hiddenNotes("locks", hidden));
            if (lock) this.draw(lock);
            const summary = this.cards.size ? count(this.cards.size, "lock") : "none yet";
            this.status.textContent = end
                ? `${count(this.cards.size, "lock")} in ${count(seen, "znode")}`
                : `${summary} · searched ${number(seen)} znodes …`;
        }
        if (this.cards.size === 0 && !this.notes.hasChildNodes()) this.list.replaceChildren(emptyMessage());
        this.watchCards();
        this.isComplete = true;
    }

    draw(lock) {
        const card = lockCard(lock, this.writable);
        const existing = this.cards.get(lock.path);
        if (existing) {
            card.classList.add("flash");
            existing.card.replaceWith(card);
        } else this.list.append(card);
        this.cards.set(lock.path, {
            card,
            drawn: JSON.stringify(lock),
            // An idle semaphore looks like a free lock, so the card keeps the parents that it has seen.
            paths: new Set([lock.path, ...lock.parents, ...(existing?.paths ?? [])]),
            seen: existing?.seen ?? new Map(),
        });
        this.watchCards();
    }

    watchCards() {
        live.watch(
            "locks",
            [...this.cards.values()].flatMap(({ paths }) => [...paths]),
        );
    }

    /** Marks the cards that keep the state of the last search, because the page watches too many znodes. */
    markUnwatched(unwatched) {
        let marked = 0;
        for (const { card, paths } of this.cards.values()) {
            card.querySelector(".unwatched")?.remove();
            if (![...paths].some((path) => unwatched.has(path))) continue;
            card.querySelector(".card-head").append(element("span", { class: "badge unwatched" }, "not updated"));
            marked++;
        }
        this.limitNote.hidden = marked === 0;
        this.limitNote.textContent = marked ? `${number(marked)} not updated automatically; search again to refresh` : "";
    }

    /**
     * Rereads a lock if its contenders may have changed. That includes the first event for a path, which reports only
     * the current state. `seen` maps each path to its last known pzxid, because a cversion repeats if the znode is
     * recreated.
     */
    async changed({ path, stat }) {
        for (const [lock, { paths, seen }] of this.cards) {
            if (!paths.has(path) || (seen.has(path) && seen.get(path) === stat?.pzxid)) continue;
            seen.set(path, stat?.pzxid);
            const request = read("lock", { path: lock });
            this.latestReads.set(lock, request);
            await request.then(
                (current) => this.latestReads.get(lock) === request && this.redraw(current),
                () => this.container.isConnected && this.show(),
            );
        }
    }

    redraw(lock) {
        const existing = this.cards.get(lock.path);
        if (existing && existing.drawn !== JSON.stringify(lock)) this.draw(lock);
    }
}

function lockCard({ path, holders, waiting }, writable) {
    const rows = waiting.map((waiter, index) => contenderRow(waiter, String(index + 1), "waiting"));
    const rest = rows.splice(WAITERS_SHOWN);
    const hasItems = holders.some((holder) => holder.kind === "item");
    const canRelease = writable && !hasItems;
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
            { class: "contenders" },
            holders.map((holder) => contenderRow(holder, null, "holding", canRelease && (() => openRelease(path, holder)))),
            hasItems && element("li", { class: "soft" }, "These clients hold items of a queue. Use coord queue to inspect it."),
            holders.length === 0 && element("li", { class: "soft" }, "This lock is not held."),
            rows,
        ),
        rest.length > 0 &&
            element(
                "details",
                { class: "more" },
                element("summary", {}, `${number(rest.length)} more`),
                element("ul", { class: "contenders" }, rest),
            ),
    );
}

/** `release` opens the dialog that releases the lock, or is false if the lock cannot be released. */
function contenderRow({ who, owner, path, kind, since_ms, session }, rank, verb, release = false) {
    const showsOwner = Boolean(owner) && owner !== who;
    const title = [who, showsOwner && owner, `session ${session}`].filter(Boolean).join("\n");
    const state = kind === "read" || kind === "write" ? `${verb} (${kind})` : verb;
    return element(
        "li",
        { class: rank === null ? "holder" : "" },
        element("span", { class: "contender-rank", "aria-hidden": "true" }, rank),
        element(
            "a",
            { class: "contender-name", href: linkTo("tree", path), title },
            who,
            showsOwner && element("span", { class: "contender-owner" }, owner),
        ),
        element("span", { class: "soft" }, state, " · requested ", timeAgo(since_ms)), // no grant time is stored
        release && button("Release", { class: "button release", name: path, onclick: release }),
    );
}

function emptyMessage() {
    return element(
        "div",
        { class: "empty" },
        element("p", {}, "No locks are held or requested."),
        element("p", {}, "Locks, semaphores and elections appear here, whether they use coord, kazoo or Curator."),
    );
}
