// The keys that work everywhere, and the dialog that lists them.

import { openDialog } from "./dialog.js";
import { element } from "./dom.js";
import { isDialogOpen } from "./modal.js";
import { openSearch } from "./search.js";

const KEYS = [
    ["/", "Search"],
    ["↑ ↓", "Move through the tree"],
    ["→ ←", "Expand or collapse a znode"],
    ["Enter", "Focus the selected znode"],
    ["t", "Focus the tree"],
    ["1 2 3 …", "Switch views"],
    ["e", "Edit the data"],
    ["Ctrl S", "Save the data"],
    ["Ctrl Z", "Undo"],
    ["Ctrl F", "Find in large data"],
    ["n", "Create a child znode"],
    ["m", "More: copy, move, export …"],
    ["Del", "Delete the selected children, or else the znode"],
    ["?", "Show this list"],
    ["Esc", "Close"],
];

export function openHelp() {
    const rows = KEYS.map(([keys, what]) => [
        element(
            "dt",
            {},
            keys.split(" ").map((key) => element("kbd", {}, key)),
        ),
        element("dd", {}, what),
    ]);
    openDialog("Keyboard shortcuts", element("dl", { class: "keys" }, rows));
}

export function handleKeys() {
    const actions = {
        "/": openSearch,
        "?": openHelp,
        t: () => document.querySelector('[data-view="tree"]').click(),
    };
    for (const key of "12345")
        actions[key] = () => document.querySelectorAll(".tabs a:not([hidden])")[key - 1]?.click();
    // They are for the znode, which may not be there yet.
    for (const key of ["e", "n", "m", "Delete"])
        actions[key] = () => dispatchEvent(new CustomEvent("znode-key", { detail: key }));
    addEventListener("keydown", (event) => {
        const types = event.target.closest?.("input:not([type=checkbox]), textarea");
        const action = actions[event.key];
        if (types || isDialogOpen() || !action || event.ctrlKey || event.metaKey || event.altKey) return;
        event.preventDefault();
        action();
    });
}
