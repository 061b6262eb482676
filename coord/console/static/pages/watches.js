// The card with the most watched znodes. It asks only when it is told to: a busy server has much to count.

import { read } from "../api.js";
import { linkTo } from "../address.js";
import { button, element } from "../dom.js";
import { allow } from "./allow.js";
import { count, number, snapshotNote } from "../words.js";

export function watchesCard() {
    const rows = element("div");
    const ask = button("Count", {
        onclick: async () => {
            ask.disabled = true;
            rows.replaceChildren(
                await read("watches").then(table, (error) => element("p", { class: "hint" }, error.message)),
                snapshotNote(Date.now()),
            );
            ask.disabled = false;
        },
    });
    return element(
        "section",
        { class: "card watches" },
        element(
            "div",
            { class: "card-head" },
            element("h2", {}, "Watches by path"),
            element("div", { class: "card-tools" }, ask),
        ),
        rows,
    );
}

function table({ paths, total }) {
    if (paths === null) return allow("To count watches", "wchp", "all servers");
    if (total === 0) return element("p", { class: "hint" }, "No watches are set.");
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
