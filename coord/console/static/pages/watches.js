// The card with the most watched znodes. It queries only on request, because counting is expensive for a busy server.

import { read } from "../api.js";
import { linkTo } from "../routes.js";
import { button, element } from "../dom.js";
import { missingServerNotes } from "./whitelist_hint.js";
import { count, number, snapshotNote } from "../format.js";

export function watchesCard() {
    const rows = element("div");
    const countButton = button("Count", {
        onclick: async () => {
            countButton.disabled = true;
            rows.replaceChildren(
                ...(await read("watches").then(content, (error) => [element("p", { class: "hint" }, error.message)])),
                snapshotNote(Date.now()),
            );
            countButton.disabled = false;
        },
    });
    return element(
        "section",
        { class: "card watches" },
        element(
            "div",
            { class: "card-head" },
            element("h2", {}, "Watches by path"),
            element("div", { class: "card-tools" }, countButton),
        ),
        rows,
    );
}

function content(result) {
    const notes = missingServerNotes("data watches", "wchp", result);
    return [
        result.total > 0 && table(result),
        result.total === 0 && notes.length === 0 && element("p", { class: "hint" }, "No data watches are set."),
        ...notes,
        element("p", { class: "hint" }, "Child watches are not counted, because servers do not list them by path."),
    ].filter(Boolean);
}

function table({ paths, total }) {
    return element(
        "ul",
        { class: "children" },
        paths.map(([path, watches]) =>
            element(
                "li",
                {},
                element("a", { href: linkTo("tree", path), title: path }, path),
                element("span", { class: "soft" }, count(watches, "watch", "watches")),
            ),
        ),
        total > paths.length && element("li", { class: "soft" }, `and ${number(total - paths.length)} more`),
    );
}
