// The tree: opens branches, follows the address, and keeps the rows in sight up to date.

import { goTo, nameOf, parentOf } from "../address.js";
import { element } from "../dom.js";
import { live } from "../live.js";
import { reportProblem } from "../notices.js";
import { VirtualList } from "../virtual_list.js";
import { Branch } from "./branch.js";
import { moveByKeys } from "./keys.js";
import { drawRow } from "./row.js";

const READ_AFTER = 60; // ms: quick scrolling through 100,000 children reads only where it ends

/** An opened znode may be deleted. Its parent's list, which is read as well, then says so. */
const unlessGone = (error) => error.kind === "no_node" || reportProblem(error);

export class TreeView {
    /** `onEnter` is called when the user wants to go on to the znode itself. */
    constructor(onEnter) {
        this.root = new Branch("/");
        this.selected = "/";
        this.isWalked = false; // by keys: a narrow screen then goes on showing the tree
        this.box = element("div", { class: "tree", role: "tree", tabindex: 0, "aria-label": "Znodes" });
        this.above = element("button", {
            type: "button",
            tabindex: -1,
            title: "Go to this znode",
            onclick: () => goTo("tree", this.above.textContent),
        });
        this.box.append(
            element("div", { class: "tree-above", "aria-hidden": true, hidden: true }, this.above),
        );
        this.onEnter = onEnter;
        this.box.addEventListener("keydown", (event) => moveByKeys(this, event));
        this.box.addEventListener("click", (event) => this.clicked(event));
        this.box.addEventListener("dblclick", (event) => this.clicked(event, true));
        live.addEventListener("znode", ({ detail }) => this.changed(detail));
        live.addEventListener("recovered", () => {
            // The stream now reports every open branch again. Without a known zxid, each one is reread.
            for (const { stat } of this.root.all()) if (stat) stat.pzxid = undefined;
        });
    }

    /** Called when the box is in the page, since the height of rows depends on the style. */
    async start() {
        const height = parseFloat(getComputedStyle(this.box).getPropertyValue("--row"));
        this.list ??= new VirtualList(
            this.box,
            height,
            (index) => this.draw(index),
            (...range) => this.seen(...range),
            height,
        );
        await this.root.read();
        this.list.count = 1 + this.root.length;
        this.list.draw();
    }

    // -- rows ---------------------------------------------------------------------------------------------

    /** The root is the first row; all others belong to its branch. */
    rowAt(index) {
        if (index > 0) return this.root.rowAt(index - 1);
        return { branch: null, place: 0, depth: 0, child: { name: "/", stat: this.root.stat }, path: "/" };
    }

    isOpen({ branch, child }) {
        return branch === null || Boolean(branch.opened(child?.name));
    }

    draw(index) {
        const row = this.rowAt(index);
        const state = { open: this.isOpen(row), selected: row.path === this.selected };
        const { stat, fresh } = row.child ?? {};
        const version = [
            row.path,
            row.depth,
            state.open,
            state.selected,
            stat?.children,
            stat?.session,
            fresh,
            row.place,
            row.branch?.total,
        ];
        return {
            // No path has a line break, so a place cannot be mistaken for one.
            key: row.path ?? `${row.branch.path}\n${row.place}`,
            version: version.join(),
            make: () => drawRow(row, state),
        };
    }

    /** Draws the rows again. The first one in sight stays where it is, however many came or went above it. */
    refreshRows() {
        this.list.count = 1 + this.root.length;
        const index = this.top ? this.indexOf(this.top.path) : -1;
        if (index >= 0) this.list.scrollBy(index - this.top.index);
        if (index >= 0) this.top.index = index;
        this.list.draw();
    }

    indexOf(path) {
        if (path === "/") return 0;
        let [branch, index] = [this.root, 1];
        const names = path.slice(1).split("/");
        for (const [level, name] of names.entries()) {
            const at = branch?.indexOf(name) ?? -1;
            if (at < 0) return -1;
            index += at + (level > 0 ? 1 : 0);
            branch = branch.opened(name);
        }
        return index;
    }

    // -- what is in sight ---------------------------------------------------------------------------------

    seen(first, last) {
        this.box.setAttribute(
            "aria-activedescendant",
            this.box.querySelector('[aria-selected="true"]')?.id ?? "",
        );
        const { path } = this.rowAt(first);
        this.top = first > 0 && path ? { path, index: first } : null;
        this.showAbove(first);
        clearTimeout(this.reading);
        this.reading = setTimeout(() => this.readMissing(first, last), READ_AFTER);
    }

    /** Names the znode whose children are in sight, when it is out of sight itself. */
    showAbove(first) {
        const { branch, place } = this.rowAt(first);
        this.above.parentElement.hidden = !branch || branch === this.root || place === 0;
        if (branch) this.above.textContent = branch.path;
    }

    async readMissing(first, last) {
        const missing = new Map(); // branch -> [first place, last place]
        const paths = [];
        for (let index = first; index < last; index++) {
            const { branch, place, path } = this.rowAt(index);
            if (path) paths.push(path);
            else missing.set(branch, [missing.get(branch)?.[0] ?? place, place + 1]);
        }
        live.watch("tree", [...paths, ...[...this.root.all()].map((branch) => branch.path)]);
        if (missing.size === 0) return;
        await Promise.all([...missing].map(([branch, range]) => branch.read(...range))).catch(unlessGone);
        this.refreshRows();
    }

    /** A znode in sight, or an opened one, has another state. */
    async changed({ path, stat }) {
        if (!this.list || !stat) return; // one that is deleted goes with its parent's list, which is watched
        const branches = [...this.root.all()];
        const parent = path === "/" ? null : branches.find((branch) => branch.path === parentOf(path));
        const child = parent?.children.get(parent.places.get(nameOf(path)));
        if (child && child.stat?.mzxid < stat.mzxid) child.fresh = Date.now();
        if (child) child.stat = stat;
        const branch = branches.find((branch) => branch.path === path);
        if (branch?.stat && (branch.stat.pzxid !== stat.pzxid || branch.stat.cversion !== stat.cversion)) {
            const top = this.top && parentOf(this.top.path) === path ? nameOf(this.top.path) : null;
            await branch.read(...this.rangeOf(branch), top).catch(unlessGone);
        }
        this.refreshRows();
    }

    /** The places of a branch that are in sight, so that a change is drawn without gaps. */
    rangeOf(branch) {
        const [first, last] = this.list.inSight;
        const places = [];
        for (let index = first; index < last; index++) {
            const row = this.rowAt(index);
            if (row.branch === branch) places.push(row.place);
        }
        return places.length ? [places[0], places.at(-1) + 2] : [0, 1];
    }

    // -- selecting and opening ----------------------------------------------------------------------------

    clicked(event, twice = false) {
        const row = event.target.closest("[data-path]");
        if (!row) return;
        const { path } = row.dataset;
        if (twice !== Boolean(event.target.closest(".tree-toggle"))) this.toggle(path);
        else if (!twice) {
            goTo("tree", path);
            this.onEnter();
        }
    }

    async toggle(path) {
        if (path === "/") return;
        const parent = [...this.root.all()].find((branch) => branch.path === parentOf(path));
        const name = nameOf(path);
        if (parent?.opened(name)) parent.closeChild(name);
        else await parent?.openChild(name).catch(reportProblem);
        this.refreshRows();
    }

    /** Selects a znode, and opens all above it. Returns false if it is not there. */
    async show(path) {
        this.selected = path;
        let branch = this.root;
        const names = path === "/" ? [] : path.slice(1).split("/");
        for (const [level, name] of names.entries()) {
            if (branch.placeOf(name) === undefined) await branch.read(0, 1, name);
            const place = branch.placeOf(name);
            if (place === undefined) return (this.refreshRows(), false);
            if (!branch.places.has(name)) await branch.read(place, place + 1);
            if (level < names.length - 1) branch = await branch.openChild(name, names[level + 1]);
        }
        if (this.selected !== path) return true; // another one was chosen meanwhile
        this.refreshRows();
        return this.reveal();
    }

    /** Scrolls to the selected znode. Returns false if it is not there. */
    reveal() {
        const index = this.list ? this.indexOf(this.selected) : -1;
        if (index >= 0) this.list.reveal(index, { middle: true });
        return index >= 0;
    }
}
