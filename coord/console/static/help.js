// The global keyboard shortcuts, and the dialog that lists them.

import { openDialog } from "./dialog.js";
import { element } from "./dom.js";
import { isDialogOpen } from "./modal.js";
import { openSearch } from "./search.js";

const WRITES = true; // marks a key that does nothing in a read-only console
const KEYS = [
    ["/", "Search"],
    ["↑ ↓", "Move through the tree"],
    ["→ ←", "Expand or collapse a znode"],
    ["Enter", "Focus the selected znode"],
    ["t", "Focus the tree"],
    ["1 2 3 …", "Switch views"],
    ["e", "Edit the data", WRITES],
    ["Ctrl S", "Save the data", WRITES],
    ["Ctrl Z", "Undo", WRITES],
    ["Ctrl F", "Find in large data", WRITES],
    ["n", "Create a child znode", WRITES],
    ["m", "Open the More menu"],
    ["Del", "Delete the selected children, or else the znode", WRITES],
    ["?", "Show this list"],
    ["Esc", "Close"],
];

export function openHelp(writable) {
    const available = KEYS.filter(([, , writes]) => writable || !writes);
    const rows = available.map(([keys, description]) => [
        element(
            "dt",
            {},
            keys.split(" ").map((key) => element("kbd", {}, key)),
        ),
        element("dd", {}, description),
    ]);
    openDialog("Keyboard shortcuts", element("dl", { class: "keys" }, rows));
}

export function handleKeys(writable) {
    const actions = {
        "/": openSearch,
        "?": () => openHelp(writable),
        t: () => document.querySelector('[data-view="tree"]').click(),
    };
    for (const key of "123456")
        actions[key] = () => document.querySelectorAll(".tabs a:not([hidden])")[key - 1]?.click();
    // These keys go to the znode view, which may still be loading.
    for (const key of ["e", "n", "m", "Delete"])
        actions[key] = () => dispatchEvent(new CustomEvent("znode-key", { detail: key }));
    addEventListener("keydown", (event) => {
        const isTyping = event.target.closest?.("input:not([type=checkbox]), textarea, select");
        const action = actions[event.key];
        if (isTyping || isDialogOpen() || !action || event.ctrlKey || event.metaKey || event.altKey) return;
        event.preventDefault();
        action();
    });
}
