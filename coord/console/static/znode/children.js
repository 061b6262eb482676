// The card with a znode's children and the beginning of their data: a configuration at one glance.

import { read } from "../api.js";
import { join, linkTo, nameOf, parentOf } from "../address.js";
import { button, element } from "../dom.js";
import { icon } from "../icons.js";
import { live } from "../live.js";
import { reportProblem } from "../notices.js";
import { openRemoveSome } from "./remove.js";
import { count, number, size, timeAgo } from "../words.js";

const [SHOWN, SHOWN_MAX] = [50, 500];
const TOOLS_FROM = 4; // fewer children are found without
const AGAIN = 300; // ms: many may change at once
const ORDERS = {
    name: "By name",
    newest: "Newest change first",
    oldest: "Oldest change first",
    largest: "Largest first",
    children: "Most children first",
};

const chosen = new Map(); // path -> names of its ticked children, also while another znode is shown

export class ChildrenCard {
    /** With `writable`, children can be chosen, and deleted together. */
    constructor(path, writable) {
        Object.assign(this, { path, writable });
        this.chosen = chosen.get(path) ?? new Set();
        chosen.set(path, this.chosen);
        this.changes = new Map(); // name -> zxid of the last change that is shown
        this.shown = SHOWN;
        this.total = element("span", { class: "soft" });
        this.find = element("input", {
            type: "search",
            placeholder: "Filter",
            "aria-label": "Filter the children",
            autocapitalize: "off",
            spellcheck: "false",
            oninput: () => this.readSoon(),
            onkeydown: ({ key, target }) =>
                key === "Escape" && !target.value && target.closest(".znode").focus(),
        });
        this.order = element(
            "select",
            { "aria-label": "Order of the children", onchange: () => this.read() },
            Object.entries(ORDERS).map(([value, text]) => element("option", { value }, text)),
        );
        this.tools = element("div", { class: "card-tools filters", hidden: true }, this.find, this.order);
        this.count = element("span", { role: "status" });
        this.all = button("", { class: "link", onclick: () => this.chooseAll() });
        this.choice = element(
            "div",
            { class: "chosen", hidden: true },
            this.count,
            this.all,
            button("Delete", { onclick: () => this.remove() }, icon("trash")),
        );
        this.rows = element("ul", { class: "children", "aria-busy": true });
        this.more = element("p", { class: "hint", role: "status" });
        this.card = element(
            "section",
            { class: "card" },
            element("div", { class: "card-head" }, element("h2", {}, "Children"), this.total, this.tools),
            this.rows,
            this.more,
            this.choice, // at the end, so that the first tick moves no row
        );
        this.read();
    }

    readSoon() {
        clearTimeout(this.timer);
        this.timer = setTimeout(() => this.read(), AGAIN);
    }

    async read() {
        this.reading?.abort();
        this.reading = new AbortController();
        const fields = { path: this.path, find: this.find.value, order: this.order.value, count: this.shown };
        try {
            this.draw(await read("table", fields, this.reading.signal), fields.find.toLowerCase());
        } catch (error) {
            if (error.name === "AbortError") return;
            this.rows.replaceChildren();
            const again = button("Try again", { class: "link again", onclick: () => this.read() });
            this.more.replaceChildren(error.message, " ", again);
        }
        this.rows.removeAttribute("aria-busy");
    }

    /** `find`: what they have in their names, in small letters. */
    draw({ total, matching, children }, find) {
        const isFirst = this.changes.size === 0;
        const names = new Set(children.map(({ name }) => name));
        // Those that are only filtered out, or further down, stay chosen.
        const isGone = (name) => !names.has(name) && name.toLowerCase().includes(find);
        if (matching === children.length)
            for (const name of [...this.chosen].filter(isGone)) this.chosen.delete(name);
        this.total.textContent = number(total);
        this.tools.hidden = total < TOOLS_FROM && !this.find.value;
        this.rows.replaceChildren(...children.map((child) => this.row(child, isFirst)));
        const rest = matching - children.length;
        const next = element(
            "button",
            { type: "button", class: "link", onclick: () => this.showMore() },
            "Show more",
        );
        this.more.replaceChildren(
            matching === 0 ? "No child matches the filter." : rest > 0 ? `and ${number(rest)} more. ` : "",
            rest > 0 && this.shown < SHOWN_MAX ? next : "",
        );
        this.drawChoice();
        if (this.rows.isConnected)
            live.watch(
                "children",
                children.map(({ name }) => join(this.path, name)),
            );
    }

    get boxes() {
        return [...this.rows.querySelectorAll("input")];
    }

    /** A child was ticked, or not any more. With Shift, so are all from the one before to this one. */
    ticked({ target, shiftKey }) {
        const { boxes } = this;
        const here = boxes.indexOf(target);
        const before = shiftKey ? boxes.findIndex(({ value }) => value === this.last) : -1;
        const [from, to] = before < 0 ? [here, here] : [Math.min(before, here), Math.max(before, here)];
        this.last = target.value;
        this.choose(boxes.slice(from, to + 1), target.checked);
    }

    choose(boxes, isChosen) {
        for (const box of boxes) {
            box.checked = isChosen;
            this.chosen[isChosen ? "add" : "delete"](box.value);
        }
        this.drawChoice();
    }

    /** Ticks all in sight. If they are, it ticks none, also out of sight. */
    chooseAll() {
        const isWanted = this.boxes.some((box) => !box.checked);
        if (!isWanted) this.chosen.clear();
        this.choose(this.boxes, isWanted);
    }

    drawChoice() {
        const { boxes } = this;
        const inSight = boxes.filter((box) => box.checked).length;
        const others = this.chosen.size - inSight;
        this.choice.hidden = this.chosen.size === 0;
        const rest = others ? `, ${number(others)} not listed` : "";
        this.count.textContent = `${number(this.chosen.size)} selected${rest}`;
        this.all.textContent = inSight < boxes.length ? `Select all ${number(boxes.length)}` : "Select none";
    }

    /** Deletes the chosen ones. Others may come with their names: these are not chosen. */
    remove() {
        const names = [...this.chosen];
        const done = () => {
            for (const name of names) this.chosen.delete(name);
            this.drawChoice();
        };
        openRemoveSome(this.path, names, done).catch(reportProblem);
    }

    showMore() {
        this.shown = SHOWN_MAX;
        this.read();
    }

    row({ name, stat, data }, isFirst) {
        const before = this.changes.get(name);
        const what =
            data ??
            (!stat
                ? "No read permission"
                : stat.size
                  ? size(stat.size)
                  : stat.children
                    ? count(stat.children, "child", "children")
                    : "");
        this.changes.set(name, stat?.mzxid);
        return element(
            "li",
            { class: !isFirst && before !== stat?.mzxid && "flash" },
            element(
                "span",
                { class: "child" },
                this.writable &&
                    element(
                        "label",
                        // With Shift, it would also select the text between.
                        { class: "tick", onmousedown: (event) => event.shiftKey && event.preventDefault() },
                        element("input", {
                            type: "checkbox",
                            "aria-label": `Select ${name}`,
                            value: name,
                            checked: this.chosen.has(name),
                            onclick: (event) => this.ticked(event),
                        }),
                    ),
                element("a", { href: linkTo("tree", join(this.path, name)), title: name }, name),
            ),
            element("span", { class: data === null ? "soft" : "mono", title: data }, what),
            stat && element("span", { class: "soft" }, timeAgo(stat.changed_ms)),
        );
    }

    /** Any znode has changed. If it is one of these, its new data is shown. */
    changed({ path, stat }) {
        if (parentOf(path) !== this.path || !stat) return;
        if ((this.changes.get(nameOf(path)) ?? stat.mzxid) !== stat.mzxid) this.readSoon();
    }
}
