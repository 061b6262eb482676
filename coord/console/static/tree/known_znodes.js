// The znodes that the user has opened below a parent whose children the user may not list. The tree shows them as
// that parent's only children, and the search continues at them.

import { read } from "../api.js";
import { nameOf, parentOf } from "../routes.js";

const known = new Map(); // path -> {name, stat}; `stat` is null if the user may not read this znode either

export function knownPaths() {
    return [...known.keys()];
}

/** Returns the known children of `parent`, sorted by name. */
export function knownChildren(parent) {
    const paths = knownPaths().filter((path) => parentOf(path) === parent);
    return paths.sort().map((path) => known.get(path));
}

/** Adds the znode if it exists. */
export async function addKnown(path) {
    try {
        const { stat } = await read("children", { path, count: 0 });
        known.set(path, { name: nameOf(path), stat });
    } catch (error) {
        if (error.kind === "no_auth") known.set(path, { name: nameOf(path), stat: null });
        else if (error.kind === "no_node") known.delete(path);
        else throw error;
    }
}

/** Forgets a deleted znode, and returns whether it was known. */
export function dropKnown(path) {
    return known.delete(path);
}
