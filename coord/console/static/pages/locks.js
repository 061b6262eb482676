// The "Locks" view: the holders and waiters of each lock. It watches the locks that its search has found.
// With a path in its URL, the view searches only that subtree.
//
// A search puts the locks with waiters first. Between searches, no card moves, because a busy lock has waiters at one
// moment and none at the next.

import { read } from "../api.js";
import { linkTo } from "../routes.js";
import { button, element } from "../dom.js";
import { live } from "../live.js";
import { count, number, timeAgo } from "../format.js";
import { keepCards, setText } from "./in_place.js";
import { openRelease } from "./release.js";
import { nothingFound, ViewSearch } from "./view_search.js";

const WAITERS_SHOWN = 5; // further waiters are collapsed

export class LocksPage {
    #dueOrder = null; // the paths in the order of the last search, until the cards are in that order

    /** The argument is the response of /api/console. */
    constructor({ writable }) {
        this.writable = writable;
        this.list = element("div", { class: "locks" });
        this.limitNote = element("p", { class: "soft", "aria-live": "polite", hidden: true });
        this.title = element("h1");
        this.allLink = element("a", { href: linkTo("locks") }, "All locks");
        this.empty = nothingFound(
            "locks that are held or requested",
            "Locks, semaphores and elections appear here, whether they use coord, kazoo or Curator.",
        );
        this.container = element("section", { class: "page" });
        this.search = new ViewSearch(this, "locks", "locks");
        const { status, controls, poller, notes } = this.search;
        const head = element("div", { class: "page-head" }, this.title, this.allLink, status, this.limitNote, controls);
        this.container.append(head, poller.warning, notes, this.list, this.empty);
        this.cards = new Map(); // path -> LockCard
        live.addEventListener("znode", ({ detail }) => this.changed(detail));
        live.addEventListener("unwatched", ({ detail }) => this.markUnwatched(detail));
    }

    show(path) {
        this.title.textContent = path === "/" ? "Locks" : `Locks in ${path}`;
        this.allLink.hidden = path === "/";
        return this.search.start(path);
    }

    hide() {
        this.search.stop();
        this.search.forget();
    }

    clear() {
        this.#dueOrder = null;
        keepCards(this.list, this.cards, []);
        this.empty.hidden = true;
        this.watchCards();
    }

    add({ lock }, { startedAt }) {
        if (!this.cards.has(lock.path)) {
            this.cards.set(lock.path, new LockCard(lock.path, this));
            this.list.append(this.cards.get(lock.path).container);
        }
        const card = this.cards.get(lock.path);
        if (card.readAt <= startedAt) card.draw(lock); // otherwise, a watch may have brought a newer state
        this.empty.hidden = true;
        this.watchCardsSoon();
    }

    finish({ lines, last }) {
        const found = new Set(lines.map(({ lock }) => lock.path));
        const remaining = [...this.cards.keys()].filter((path) => found.has(path));
        keepCards(this.list, this.cards, remaining);
        const contended = [...found].filter((path) => this.cards.get(path).hasWaiters);
        this.#dueOrder = [...contended, ...found];
        if (!this.search.isPointingAtButton) this.#applyOrder();
        this.empty.hidden = this.cards.size > 0 || Boolean(last.hidden);
        this.watchCards();
        return count(found.size, "lock");
    }

    /** The cards that a later search has added in the meantime stay at the end. */
    #applyOrder() {
        const paths = [...this.#dueOrder, ...this.cards.keys()];
        this.#dueOrder = null;
        this.cards = new Map(paths.map((path) => [path, this.cards.get(path)]));
        keepCards(this.list, this.cards, this.cards.keys());
    }

    /** Watches keep the cards current, so this only repeats the reads that have failed. */
    refresh() {
        return Promise.all([...this.cards.values()].filter((card) => card.hasFailed).map((card) => this.reread(card)));
    }

    async reread(card) {
        await card.read();
        this.watchCardsSoon();
    }

    /** The cards keep their heights and order while the pointer is on a button, so that the button does not move. */
    releaseLayout() {
        for (const { container } of this.cards.values()) container.style.height = "";
        if (this.#dueOrder) this.#applyOrder();
    }

    /** Collects the paths once for many changes. */
    watchCardsSoon() {
        this.watchTimer ??= setTimeout(() => {
            this.watchTimer = null;
            this.watchCards();
        });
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
        for (const card of this.cards.values()) {
            const isUnwatched = [...card.paths].some((path) => unwatched.has(path));
            card.markUnwatched(isUnwatched);
            if (isUnwatched) marked++;
        }
        this.limitNote.hidden = marked === 0;
        setText(this.limitNote, marked ? `${number(marked)} not updated automatically; search again to refresh` : "");
    }

    /** Rereads a lock if its contenders or its limit may have changed. That includes the first event for a path. */
    changed({ path, stat }) {
        const zxids = `${stat?.pzxid} ${stat?.mzxid}`;
        for (const card of this.cards.values()) {
            const { paths, seen } = card;
            if (!paths.has(path) || seen.get(path) === zxids) continue;
            seen.set(path, zxids);
            this.reread(card).catch(() => {}); // `refresh` tries again, and reports the error
        }
    }
}

class LockCard {
    seen = new Map(); // watched path -> its last known zxids, because a version repeats if the znode is recreated
    readAt = 0;
    hasFailed = false;
    hasWaiters = false;
    #latestRead = null; // its response may overtake an earlier one
    #drawn = null;
    #kind = "lock";
    #kindLine = element("p", { class: "soft lock-kind" });
    #waiting = element("span", { class: "badge badge-accent" });
    #unwatched = element("span", { class: "badge unwatched" }, "not updated");
    #first = element("ul", { class: "contenders" });
    #rest = element("ul", { class: "contenders" });
    #summary = element("summary");
    #more = element("details", { class: "more" }, this.#summary, this.#rest);

    /** `page` is the LocksPage. */
    constructor(path, page) {
        Object.assign(this, { path, page, paths: new Set([path]) });
        const title = element("h2", { class: "mono" }, element("a", { href: linkTo("tree", path) }, path));
        this.head = element("div", { class: "card-head" }, title, this.#waiting);
        this.container = element("section", { class: "card lock" }, this.head, this.#kindLine, this.#first, this.#more);
        this.container.addEventListener("animationend", () => this.container.classList.remove("flash"));
    }

    async read() {
        this.readAt = Date.now();
        const request = read("lock", { path: this.path });
        this.#latestRead = request;
        try {
            const lock = await request;
            if (request !== this.#latestRead) return;
            this.hasFailed = false;
            this.draw(lock);
        } catch (error) {
            this.hasFailed = true;
            throw error;
        }
    }

    markUnwatched(isUnwatched) {
        if (isUnwatched) this.head.append(this.#unwatched);
        else this.#unwatched.remove();
    }

    draw(lock) {
        const text = JSON.stringify(lock);
        if (text === this.#drawn) return;
        if (this.#drawn) this.container.classList.add("flash");
        if (this.#drawn && this.page.search.isPointingAtButton)
            this.container.style.height ||= `${this.container.getBoundingClientRect().height}px`;
        this.#drawn = text;
        const { kind, parents, holders, waiting } = lock;
        this.hasWaiters = waiting.length > 0;
        // An idle semaphore looks like a free lock, so the card keeps the parents and the kind that it has seen.
        for (const parent of parents) this.paths.add(parent);
        this.#kind = kind ?? this.#kind;
        this.#kindLine.textContent = kind === "semaphore" ? `${kind} · ${permitsText(lock)} in use` : this.#kind;
        this.#kindLine.hidden = this.#kind === "lock";
        const rows = waiting.map((waiter, index) => contenderRow(waiter, String(index + 1), "waiting"));
        const rest = rows.splice(WAITERS_SHOWN);
        this.#waiting.textContent = waiting.length > 0 ? `${number(waiting.length)} waiting` : "";
        this.#waiting.hidden = waiting.length === 0;
        this.#first.replaceChildren(...this.#holderRows(holders), ...rows);
        this.#rest.replaceChildren(...rest);
        this.#summary.textContent = rest.length > 0 ? `${number(rest.length)} more` : "";
        this.#more.hidden = rest.length === 0;
    }

    #holderRows(holders) {
        const remark = (text) => element("li", { class: "soft" }, text);
        if (holders.length === 0) return [remark("This lock is not held.")];
        const hasItems = holders.some((holder) => holder.kind === "item");
        const canRelease = this.page.writable && !hasItems;
        const rows = holders.map((holder) =>
            contenderRow(holder, null, "holding", canRelease && (() => openRelease(this.path, holder))),
        );
        if (hasItems) rows.push(remark("These clients hold items of a queue. Use coord queue to inspect it."));
        return rows;
    }
}

function permitsText({ holders, limit }) {
    if (limit === null) return count(holders.length, "permit");
    return `${number(holders.length)} of ${count(limit, "permit")}`;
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
