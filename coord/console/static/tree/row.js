// Draws one row of the tree.

import { element, put } from "../dom.js";
import { icon } from "../icons.js";
import { number } from "../words.js";

const FLASH = 1800; // ms, as in base.css

let ids = 0;

/** `row`: see `Branch.rowAt`. The child is missing while its page is being read. */
export function drawRow({ branch, place, depth, child, path }, { open, selected }) {
    const made = element("div", {
        class: "tree-row",
        id: `row-${++ids}`,
        role: "treeitem",
        "aria-level": depth + 1,
        "aria-setsize": branch?.total ?? 1,
        "aria-posinset": place + 1,
        "data-path": path,
    });
    made.style.setProperty("--depth", Math.max(0, depth - 1));
    if (!child) return put(made, element("span", { class: "tree-gap" }));
    const children = child.stat?.children ?? 0;
    if (children || (open && branch)) made.setAttribute("aria-expanded", open);
    made.setAttribute("aria-selected", selected);
    // Each change flashes when it comes, and not when the row comes back into sight.
    if (Date.now() - child.fresh < FLASH) made.classList.add("flash");
    return put(
        made,
        branch &&
            element("span", { class: "tree-toggle", "aria-hidden": "true" }, children > 0 && icon("chevron")),
        element("span", { class: "tree-name", title: child.name }, child.name),
        !child.stat && element("span", { class: "tree-locked", title: "No read permission" }, icon("lock")),
        child.stat?.session &&
            element("span", { class: "mark", title: "Ephemeral: deleted when its session ends" }),
        children > 0 &&
            element("span", { class: "tree-count", title: `Children: ${number(children)}` }, number(children)),
    );
}
