// What the dialogs that change a subtree say: warnings beforehand, and what was done after an interruption.

import { element } from "../dom.js";
import { count, number } from "../format.js";
import { pathList } from "../partial.js";
import { draftsIn } from "./drafts.js";

const DRAFTS_SHOWN = 8;

/** Warns of the `ephemerals` in a preview of the API, or returns null if there are none. */
export function ephemeralWarning(ephemerals, consequence) {
    if (ephemerals.total === 0) return null;
    const subject = count(ephemerals.total, "ephemeral znode belongs", "ephemeral znodes belong");
    return warning(`${subject} to a live session: ${pathList(ephemerals)}. ${consequence}`);
}

/** Warns of unsaved edits at or below the `roots`, or returns null if there are none. */
export function draftWarning(roots, consequence) {
    const paths = roots.flatMap(draftsIn);
    if (paths.length === 0) return null;
    const shown = pathList({ paths: paths.slice(0, DRAFTS_SHOWN), total: paths.length });
    return warning(`You have unsaved changes to ${shown}. ${consequence}`);
}

function warning(text) {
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
