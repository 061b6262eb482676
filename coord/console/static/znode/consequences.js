// What the dialogs that change a subtree say: warnings beforehand, and what was done after an interruption.

import { element } from "../dom.js";
import { count, number } from "../format.js";
import { pathList } from "../partial.js";
import { draftsIn } from "./drafts.js";

const DRAFTS_SHOWN = 8;
const ROLE_TEXTS = { holder: "is held by", waiter: "is awaited by", other: "belongs to" };

/** Warns of the `ephemerals` in a preview of the API, or returns null if there are none. */
export function ephemeralWarning(ephemerals, consequence) {
    if (ephemerals.total === 0) return null;
    const subject = count(ephemerals.total, "ephemeral znode belongs", "ephemeral znodes belong");
    return warning(`${subject} to a live session: ${pathList(ephemerals)}. ${consequence}`);
}

/**
 * Warns of the `sessions` in the preview of a deletion, or returns null if there are none. `earlier` is the number of
 * other sessions that the dialog's earlier previews have listed.
 */
export function sessionWarning({ ids, shown }, earlier) {
    if (ids.length + earlier === 0) return null;
    const more = ids.length - shown.length;
    const counts = [
        more > 0 && count(more, "more session"),
        earlier > 0 && `${count(earlier, "session that was", "sessions that were")} listed before`,
    ].filter(Boolean);
    return element(
        "div",
        { class: "form-warning session-warning", role: "note" },
        element("p", {}, `The ephemeral znodes of ${count(ids.length + earlier, "session")} will be deleted:`),
        element(
            "ul",
            {},
            shown.map(sessionRow),
            counts.length > 0 && element("li", {}, `${shown.length > 0 ? "and " : ""}${counts.join(", and ")}`),
        ),
        element(
            "p",
            {},
            "A program that holds a lock or leads here loses that role, and another one can take over while it " +
                "is still running. Make sure that the owners have exited.",
        ),
    );
}

function sessionRow({ path, lock, role, owner, znodes }) {
    const others = znodes > 1 ? `, which owns ${count(znodes - 1, "more znode")} here` : "";
    return element("li", {}, element("code", {}, lock ?? path), ` ${ROLE_TEXTS[role]} ${owner}${others}`);
}

/** Warns of unsaved edits at or below the `roots`, or returns null if there are none. */
export function draftWarning(roots, consequence) {
    const paths = roots.flatMap(draftsIn);
    if (paths.length === 0) return null;
    const shown = pathList({ paths: paths.slice(0, DRAFTS_SHOWN), total: paths.length });
    return warning(`You have unsaved changes to ${shown}. ${consequence}`);
}

export function warning(text) {
    return element("p", { class: "form-warning", role: "note" }, text);
}

/** Says how many znodes the `step` has finished, or returns null if the progress report is about another step. */
export function describeCount({ doing, done, total }, step, participle) {
    if (doing !== step || done === 0) return null;
    return `At least ${number(done)} of ${count(total, "znode")} ${done === 1 ? "was" : "were"} ${participle}.`;
}

/** Explains the ACL entries that an unfinished import or copy leaves, unless its report says that it needs none. */
export function describeTemporaryAcls(progress) {
    if (progress.needs_temporary_acls === false) return null;
    return (
        "Until then, protected znodes may keep an ACL entry for the user coord-import. " +
        "Finish as the same user, before the console restarts."
    );
}

/** Returns whether the progress report of an import or a copy shows that it has written anything. */
export function hasWritten({ doing, done }) {
    return doing === "advancing sequence counters" || (doing === "importing" && done > 0);
}
