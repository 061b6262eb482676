// Unsaved edits, by path. A draft is restored when the user returns to its znode.

import { join } from "../routes.js";

// `base` is the response of /api/znode that the edit started from. `acl` is the last ACL that the page has shown, or
// null if that was hidden. A deleted znode is recreated with it.
const drafts = new Map(); // path -> {base, acl, text}

addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

export function draftOf(path) {
    return drafts.get(path);
}

/** Returns pairs of a path and its draft. */
export function allDrafts() {
    return [...drafts];
}

export function keepDraft(path, draft) {
    drafts.set(path, draft);
}

export function setDraftAcl(path, acl) {
    if (drafts.has(path)) drafts.get(path).acl = acl;
}

export function dropDraft(path) {
    drafts.delete(path);
}

/** Returns the paths in the subtree at `root` that have a draft. */
export function draftsIn(root) {
    return [...drafts.keys()].filter((path) => `${path}/`.startsWith(join(root, "")));
}

/** Moves the drafts of a subtree that was moved. */
export function moveDrafts(from, to) {
    for (const path of draftsIn(from)) {
        drafts.set(to + path.slice(from.length), drafts.get(path));
        drafts.delete(path);
    }
}
