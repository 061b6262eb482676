// The notes that mark a result as incomplete. The API reports the omitted znodes as {paths, total}, if there are any.

import { element } from "./dom.js";
import { number } from "./format.js";

/** "/a, /b and 7 more" */
export function pathList({ paths, total }) {
    const more = total > paths.length ? ` and ${number(total - paths.length)} more` : "";
    return paths.join(", ") + more;
}

export function partialNote(text) {
    return element("p", { class: "partial", role: "note" }, text);
}

/** Returns a list with the note about the `hidden` znodes, or an empty list. `subject` is a plural such as "locks". */
export function hiddenNotes(subject, hidden) {
    if (!hidden) return [];
    return [partialNote(`ACLs hide any ${subject} at or below ${pathList(hidden)}. Log in as a user who may read them.`)];
}
