// Says that somebody else has changed or deleted the znode that one is editing. Only its buttons decide.

import { button, element } from "../dom.js";
import { timeAgo } from "../words.js";
import { fromBase64, textOf } from "./bytes.js";
import { sideBySide } from "./sides.js";

const QUIET = 500; // ms: a click that was meant for what was in this place before must not decide

/**
 * `now`: see `read_znode`; null if the znode is deleted. `discard` gives the own text up, and `replace` writes
 * it; null if that is impossible.
 */
export function showConflict(now, mine, discard, replace) {
    const keep = now === null ? "Recreate with my version" : "Overwrite with my version";
    const buttons = [
        button("Discard my changes", { disabled: true, onclick: discard }),
        replace && button(keep, { class: "button button-bad", disabled: true, onclick: replace }),
    ].filter(Boolean);
    setTimeout(() => buttons.forEach((one) => (one.disabled = false)), QUIET);
    return element(
        "div",
        { class: "conflict", role: "alert" },
        element("p", {}, element("strong", {}, what(now)), " Your changes have not been saved."),
        now?.stat && sideBySide(`In ZooKeeper: version ${now.stat.version}`, theirs(now), "Yours", mine),
        element("div", { class: "card-tools" }, buttons),
    );
}

/** The znode has changed, and it is unknown how. */
export function showTrouble(message, again) {
    return element(
        "div",
        { class: "conflict", role: "alert" },
        element("p", {}, element("strong", {}, "Another client changed this znode. "), message),
        element("div", { class: "card-tools" }, button("Try again", { onclick: again })),
    );
}

function what(now) {
    if (now === null) return "This znode has been deleted.";
    if (now.stat === null) return "Another client changed the ACL, and you can no longer read this znode.";
    return ["Another client changed this znode ", timeAgo(now.stat.changed_ms), "."];
}

function theirs({ data }) {
    return textOf(fromBase64(data)) ?? "(binary data)";
}
