// The tree of znodes. It expands branches, follows the URL, and keeps the visible rows up to date.

import { goTo, nameOf, parentOf } from "../routes.js";
import { element } from "../dom.js";
import { live } from "../live.js";
import { reportError } from "../notices.js";
import { VirtualList } from "../virtual_list.js";
import { Branch } from "./branch.js";
import { handleTreeKey } from "./keys.js";
import { dropKnown } from "./known_znodes.js";
import { drawRow } from "./row.js";

const LOAD_DELAY = 60; // ms: fast scrolling through 100,000 children loads only the rows where it stops

/** An expanded znode may have been deleted. Its parent's child list is also reloaded, and will show that. */
const reportUnlessDeleted = (error) => error.kind === "no_node" || reportError(error);

export class TreeView {
    /** `onEnter` is called when the user moves from the tree to the znode view. */
    constructor(onEnter) {
        this.root = new Branch("/");
        this.selected = "/";
        this.isKeyboardNavigation = false; // if true, a narrow screen keeps showing the tree
        this.container = element("div", { class: "tree", role: "tree", tabindex: 0, "aria-label": "Znodes" });
        this.parentButton = element("button", {
            type: "button",
            tabindex: -1,
            title: "Go to this znode",
            onclick: () => goTo("tree", this.parentButton.textContent),
        });
        this.container.append(
            element("div", { class: "tree-above", "aria-hidden": true, hidden: true }, this.parentButton),
        );
        this.onEnter = onEnter;
        this.container.addEventListener("keydown", (event) => handleTreeKey(this, event));
        this.container.addEventListener("click", (event) => this.onClick(event));
        this.container.addEventListener("dblclick", (event) => this.onClick(event, true));
        live.addEventListener("znode", ({ detail }) => this.onZnodeChange(detail));
        live.addEventListener("recovered", () => {
            // The stream now reports every open branch again. Without a known zxid, each one is reread.
            for (const { stat } of this.root.all()) if (stat) stat.pzxid = undefined;
        });
    }

    /** Must be called after the container is in the DOM, because the row height comes from the stylesheet. */
    async start() {
        const height = parseFloat(getComputedStyle(this.container).getPropertyValue("--row"));
        this.list ??= new VirtualList(
            this.container,
            height,
            (index) => this.draw(index),
            (...range) => this.onVisible(...range),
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
        return { branch: null, position: 0, depth: 0, child: { name: "/", stat: this.root.stat }, path: "/" };
    }

    isOpen({ branch, child }) {
        return branch === null || Boolean(branch.opened(child?.name));
    }

    draw(index) {
        const row = this.rowAt(index);
        const state = { open: this.isOpen(row), selected: row.path === this.selected };
        const { stat, changedAt } = row.child ?? {};
        const version = [
            row.path,
            row.depth,
            state.open,
            state.selected,
            stat?.children,
            stat?.session,
            changedAt,
            row.position,
            row.branch?.total,
        ];
        return {
            // A path cannot contain a line break, so this placeholder key cannot collide with one.
            key: row.path ?? `${row.branch.path}\n${row.position}`,
            version: version.join(),
            make: () => drawRow(row, state),
        };
    }

    /** Redraws the rows. The first visible row stays in place, even if rows were added or removed above it. */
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
            const rowIndex = branch?.indexOf(name) ?? -1;
            if (rowIndex < 0) return -1;
            index += rowIndex + (level > 0 ? 1 : 0);
            branch = branch.opened(name);
        }
        return index;
    }

    // -- visible rows -------------------------------------------------------------------------------------

    onVisible(first, last) {
        this.container.setAttribute(
            "aria-activedescendant",
            this.container.querySelector('[aria-selected="true"]')?.id ?? "",
        );
        const { path } = this.rowAt(first);
        this.top = first > 0 && path ? { path, index: first } : null;
        this.showParent(first);
        clearTimeout(this.loadTimer);
        this.loadTimer = setTimeout(() => this.readMissing(first, last), LOAD_DELAY);
    }

    /** Shows the path of the first visible row's parent, if that parent has scrolled out of view. */
    showParent(first) {
        const { branch, position } = this.rowAt(first);
        this.parentButton.parentElement.hidden = !branch || branch === this.root || position === 0;
        if (branch) this.parentButton.textContent = branch.path;
    }

    async readMissing(first, last) {
        const missing = new Map(); // branch -> [first position, last position]
        const paths = [];
        for (let index = first; index < last; index++) {
            const { branch, position, path } = this.rowAt(index);
            if (path) paths.push(path);
            else missing.set(branch, [missing.get(branch)?.[0] ?? position, position + 1]);
        }
        live.watch("tree", [...paths, ...[...this.root.all()].map((branch) => branch.path)]);
        if (missing.size === 0) return;
        await Promise.all([...missing].map(([branch, range]) => branch.read(...range))).catch(reportUnlessDeleted);
        this.refreshRows();
    }

    /** Handles a change to a visible or expanded znode. */
    async onZnodeChange({ path, stat }) {
        if (!this.list) return;
        if (!stat && !dropKnown(path)) return; // the deletion shows up in the parent's watched child list
        const branches = [...this.root.all()];
        const parent = path === "/" ? null : branches.find((branch) => branch.path === parentOf(path));
        if (!stat) {
            if (parent?.stat === null) parent.showKnownChildren();
            return this.refreshRows();
        }
        const child = parent?.children.get(parent.positions.get(nameOf(path)));
        if (child && child.stat?.mzxid < stat.mzxid) child.changedAt = Date.now();
        if (child) child.stat = stat;
        const branch = branches.find((branch) => branch.path === path);
        if (branch && (branch.stat?.pzxid !== stat.pzxid || branch.stat.cversion !== stat.cversion)) {
            const top = this.top && parentOf(this.top.path) === path ? nameOf(this.top.path) : null;
            await branch.read(...this.visibleRangeOf(branch), top).catch(reportUnlessDeleted);
        }
        this.refreshRows();
    }

    /** Returns the visible positions of a branch, which are reloaded so that a change is drawn without gaps. */
    visibleRangeOf(branch) {
        const [first, last] = this.list.visibleRange;
        const positions = [];
        for (let index = first; index < last; index++) {
            const row = this.rowAt(index);
            if (row.branch === branch) positions.push(row.position);
        }
        return positions.length ? [positions[0], positions.at(-1) + 2] : [0, 1];
    }

    // -- selecting and opening ----------------------------------------------------------------------------

    onClick(event, isDoubleClick = false) {
        const row = event.target.closest("[data-path]");
        if (!row) return;
        const { path } = row.dataset;
        if (isDoubleClick !== Boolean(event.target.closest(".tree-toggle"))) this.toggle(path);
        else if (!isDoubleClick) {
            goTo("tree", path);
            this.onEnter();
        }
    }

    async toggle(path) {
        if (path === "/") return;
        const parent = [...this.root.all()].find((branch) => branch.path === parentOf(path));
        const name = nameOf(path);
        if (parent?.opened(name)) parent.closeChild(name);
        else await parent?.openChild(name).catch(reportError);
        this.refreshRows();
    }

    /** Selects a znode and expands its ancestors. Returns false if the znode is not found. */
    async show(path) {
        this.selected = path;
        let branch = this.root;
        const names = path === "/" ? [] : path.slice(1).split("/");
        for (const [level, name] of names.entries()) {
            if (branch.positionOf(name) === undefined) await branch.read(0, 1, name);
            const position = branch.positionOf(name);
            if (position === undefined) return (this.refreshRows(), false);
            if (!branch.positions.has(name)) await branch.read(position, position + 1);
            if (level < names.length - 1) branch = await branch.openChild(name, names[level + 1]);
        }
        if (this.selected !== path) return true; // another znode was selected in the meantime
        this.refreshRows();
        return this.reveal();
    }

    /** Scrolls to the selected znode. Returns false if it is not in the tree. */
    reveal() {
        const index = this.list ? this.indexOf(this.selected) : -1;
        if (index >= 0) this.list.reveal(index, { middle: true });
        return index >= 0;
    }
}
