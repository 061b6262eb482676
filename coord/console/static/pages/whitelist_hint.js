// The hints that explain why a server's data is missing, such as a four-letter word that it does not allow.

import { element } from "../dom.js";
import { partialNote } from "../partial.js";

/** "To count them, allow `wchp` in the `4lw.commands.whitelist` of this server." */
export function whitelistHint(purpose, word, servers) {
    const [name, key] = [word, "4lw.commands.whitelist"].map((text) => element("code", {}, text));
    return element("p", { class: "hint" }, `${purpose}, allow `, name, " in the ", key, ` of ${servers}.`);
}

/** Returns the notes about the servers that are missing from a list of `subject`, a plural such as "clients". */
export function missingServerNotes(subject, word, { untold, unavailable }) {
    return [
        unavailable.length > 0 &&
            partialNote(`This list omits the servers that are unreachable or not serving: ${unavailable.join(", ")}.`),
        untold.length > 0 && whitelistHint(`To include all ${subject}`, word, untold.join(", ")),
    ].filter(Boolean);
}
