// The loaded children of one expanded znode in the tree. Each expanded child has a branch of its own.
//
// A child's *position* is its index in the sorted list of all children.

import { read } from "../api.js";
import { join } from "../routes.js";
import { addKnown, knownChildren } from "./known_znodes.js";

const PAGE_SIZE = 100;
const READ_MAX = 500;

export class Branch {
    constructor(path) {
        this.path = path;
        this.stat = null; // null if the user may not list the children
        this.total = 0;
        this.children = new Map(); // position -> {name, stat, changedAt}
        this.positions = new Map(); // name -> position, for the loaded children
        this.requestedPositions = new Map(); // name -> position, for children that were requested by name
        this.open = []; // the expanded children, sorted by position: [{name, position, branch}]
    }

    /** The number of rows that this branch occupies in the tree. */
    get length() {
        return this.open.reduce((sum, { branch }) => sum + branch.length, this.total);
    }

    /** Returns the row at `index`, counted from this branch's first one. */
    rowAt(index, depth = 1) {
        let opened = 0; // rows of the expanded children above
        for (const { position, branch } of this.open) {
            const begin = position + opened + 1;
            if (index < begin) break;
            if (index < begin + branch.length) return branch.rowAt(index - begin, depth + 1);
            opened += branch.length;
        }
        const position = index - opened;
        const child = this.children.get(position);
        return { branch: this, position, depth, child, path: child ? join(this.path, child.name) : null };
    }

    /** Returns the index of a child's row, or -1 if its position is unknown. */
    indexOf(name) {
        const position = this.positionOf(name);
        if (position === undefined) return -1;
        return this.open.reduce((sum, entry) => sum + (entry.position < position ? entry.branch.length : 0), position);
    }

    opened(name) {
        return this.open.find((entry) => entry.name === name)?.branch;
    }

    /**
     * Loads the children from position `first` to `last`. If the list has changed, it discards the other loaded
     * children and updates the positions of the expanded ones. `name` is a child whose position is needed; see
     * `positionOf`.
     */
    async read(first = 0, last = PAGE_SIZE, name = null) {
        const from = first - (first % PAGE_SIZE);
        const count = Math.min(READ_MAX, Math.ceil(Math.max(1, last - from) / PAGE_SIZE) * PAGE_SIZE);
        const find = this.open.map((entry) => entry.name);
        if (name !== null) find.push(name);
        let response;
        try {
            response = await read("children", { path: this.path, from, count, find });
        } catch (error) {
            if (error.kind !== "no_auth") throw error;
            await Promise.all(find.map((child) => addKnown(join(this.path, child))));
            return this.showKnownChildren();
        }
        const before = this.stat;
        if (response.stat.pzxid < before?.pzxid) return; // a newer response has already arrived
        if (before?.pzxid !== response.stat.pzxid || before?.cversion !== response.stat.cversion) {
            this.children.clear();
            this.positions.clear();
            this.moveOpenChildren(response.places);
        }
        this.stat = response.stat;
        this.total = response.total;
        for (const [offset, child] of response.children.entries()) {
            // A czxid above the previous pzxid means that the child was created since the last read.
            child.changedAt = before !== null && child.stat?.czxid > before.pzxid && Date.now();
            this.children.set(from + offset, child);
            this.positions.set(child.name, from + offset);
        }
        this.requestedPositions = response.places;
    }

    /** Replaces a child list that the user may not read. */
    showKnownChildren() {
        const children = knownChildren(this.path);
        this.stat = null;
        this.total = children.length;
        this.children = new Map(children.entries());
        this.positions = new Map(children.map(({ name }, position) => [name, position]));
        this.requestedPositions = new Map();
        this.moveOpenChildren(this.positions);
    }

    /** `positions` maps names to their new positions. An expanded child that it lacks has been deleted. */
    moveOpenChildren(positions) {
        this.open = this.open.filter((entry) => positions.has(entry.name));
        for (const entry of this.open) entry.position = positions.get(entry.name);
        this.open.sort((entry, other) => entry.position - other.position);
    }

    /** Returns the position of a child that is loaded, or that the last read requested by name. */
    positionOf(name) {
        return this.positions.get(name) ?? this.requestedPositions.get(name);
    }

    /** Expands a child and loads its first children. `next` is the name of the grandchild that will be shown. */
    async openChild(name, next = null) {
        const known = this.opened(name);
        if (known) return known;
        const branch = new Branch(join(this.path, name));
        await branch.read(0, PAGE_SIZE, next);
        const position = this.positions.get(name);
        if (position === undefined || this.opened(name)) return this.opened(name) ?? branch;
        this.open.push({ name, position, branch });
        this.open.sort((entry, other) => entry.position - other.position);
        return branch;
    }

    closeChild(name) {
        this.open = this.open.filter((entry) => entry.name !== name);
    }

    /** Yields this branch and all expanded branches below it. */
    *all() {
        yield this;
        for (const { branch } of this.open) yield* branch.all();
    }
}
