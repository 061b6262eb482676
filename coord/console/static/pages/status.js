// The "Status" view: the lines of `coord status`, whose words and order come from the server.

import { button, element } from "../dom.js";
import { count, number } from "../format.js";
import { linkTo } from "../routes.js";
import { keepCards, setText } from "./in_place.js";
import { nothingFound, ViewSearch } from "./view_search.js";

const LINES_AT_ONCE = 200;
const LOCKS = { view: "locks", label: "Show in Locks" };
const VIEWS_BY_KIND = new Map([
    ["lock", LOCKS],
    ["semaphore", LOCKS],
    ["election", LOCKS],
    ["job", { view: "jobs", label: "Show the runs" }],
    ["broker cluster", { view: "kafka", label: "Show in Kafka" }],
]);

export class StatusPage {
    container = element("section", { class: "page" });
    #lines = [];
    #rows = new Map(); // key of a shown line -> StatusRow
    #limit = LINES_AT_ONCE;
    #title = element("h1");
    #filter = element("input", {
        type: "search",
        placeholder: "Filter by state, kind, path or client",
        "aria-label": "Filter the recipes",
        autocapitalize: "off",
        spellcheck: "false",
        oninput: () => this.#showFirst(LINES_AT_ONCE),
    });
    #body = element("ul", { "aria-label": "Recipes" });
    #shown = element("span", { class: "soft", "aria-live": "polite" });
    #more = button("Show more", { onclick: () => this.#showMore() });
    #empty = nothingFound("recipes in use", "Locks, barriers, queues, jobs and the other recipes appear here.");

    constructor() {
        this.list = element(
            "section",
            { class: "card status-list", hidden: true },
            element("div", { class: "card-head" }, this.#filter),
            this.#body,
            element("div", { class: "status-foot" }, this.#shown, this.#more),
        );
        this.search = new ViewSearch(this, "status", "recipes");
        const { status, controls, poller, notes } = this.search;
        const head = element("div", { class: "page-head" }, this.#title, status, controls);
        this.container.append(head, poller.warning, notes, this.list, this.#empty);
    }

    show(path) {
        this.#title.textContent = path === "/" ? "Status" : `Status of ${path}`;
        return this.search.start(path);
    }

    hide() {
        this.search.stop();
    }

    clear() {
        this.#lines = [];
        this.#empty.hidden = true;
        this.#showFirst(LINES_AT_ONCE);
    }

    finish({ last: { recipes, hidden } }) {
        this.#lines = withKeys(recipes);
        this.#empty.hidden = recipes.length > 0 || Boolean(hidden);
        this.#showFirst(this.#limit);
        return count(recipes.length, "recipe");
    }

    #showMore() {
        const firstNew = this.#limit;
        this.#showFirst(firstNew + LINES_AT_ONCE);
        this.#body.children[firstNew].querySelector("a").focus();
    }

    #showFirst(limit) {
        this.#limit = limit;
        const words = this.#filter.value.toLowerCase().split(/\s+/);
        const matching = this.#lines.filter((line) => matches(line, words));
        const shown = matching.slice(0, limit);
        for (const line of shown) {
            if (!this.#rows.has(line.key)) this.#rows.set(line.key, new StatusRow(line));
            this.#rows.get(line.key).update(line);
        }
        keepCards(
            this.#body,
            this.#rows,
            shown.map((line) => line.key),
        );
        const counts = `Showing ${number(shown.length)} of ${number(matching.length)}`;
        setText(this.#shown, matching.length > 0 ? counts : "No recipe matches the filter.");
        this.#more.hidden = shown.length === matching.length;
        this.list.hidden = this.#lines.length === 0;
    }
}

/** Two jobs of different schedulers can have the same path, so a key includes a count. */
function withKeys(lines) {
    const counts = new Map();
    return lines.map((line) => {
        const name = `${line.kind} ${line.path}`;
        counts.set(name, (counts.get(name) ?? 0) + 1);
        return { ...line, key: `${counts.get(name)} ${name}` };
    });
}

function matches({ state, kind, path, summary }, words) {
    const text = `${state} ${kind} ${path} ${summary}`.toLowerCase();
    return words.every((word) => text.includes(word));
}

class StatusRow {
    #state = element("span");
    #summary = element("p", { class: "status-summary" });
    #command = element("code");

    constructor({ kind, path }) {
        const { view, label } = VIEWS_BY_KIND.get(kind) ?? {};
        const link = view && element("a", { href: linkTo(view, path), "aria-label": `${label}: ${path}` }, label);
        this.container = element(
            "li",
            { class: "status-line" },
            element("div", {}, this.#state),
            element("div", { class: "soft" }, kind),
            element("a", { class: "mono status-path", href: linkTo("tree", path) }, path),
            this.#summary,
            element("div", { class: "status-more" }, link ?? this.#command),
        );
    }

    update({ state, summary, command, needs_attention }) {
        this.#state.className = needs_attention ? "badge badge-warn" : "badge";
        setText(this.#state, state);
        setText(this.#summary, summary);
        setText(this.#command, command);
    }
}
