// Asks before it deletes znodes, and names what will go.

import { read, send, work } from "../api.js";
import { goTo, join, nameOf, parentOf, shown } from "../address.js";
import { openDialog } from "../dialog.js";
import { element } from "../dom.js";
import { beforeOpening } from "../modal.js";
import { notice } from "../notices.js";
import { count, number } from "../words.js";

const NAMED = 8;

export async function openRemove({ path, stat }) {
    const [below, { children }] = stat.children
        ? await beforeOpening(Promise.all([countBelow([path]), read("children", { path, count: NAMED })]))
        : [0, { children: [] }];
    const content = [
        element(
            "p",
            {},
            element("strong", { class: "mono" }, path),
            stat.children ? ` and ${inWords(below)} will be deleted.` : " will be deleted.",
        ),
        going(
            path,
            children.map(({ name, stat }) => [name, stat?.children]),
            stat.children,
        ),
    ];
    open(`Delete ${nameOf(path)}`, content, below, 1, async (tell, signal) => {
        await work("DELETE", "znode", { path, version: stat.version, below: below ?? -1 }, tell, signal);
        notice(`Deleted ${path}`);
        // The user may have gone elsewhere in the meantime.
        const isShown = `${shown().path}/`.startsWith(`${path}/`);
        return () => isShown && goTo("tree", parentOf(path), { replace: true });
    });
}

/** Deletes some of a znode's children. `done` is called when they are. */
export async function openRemoveSome(path, names, done) {
    const below = await beforeOpening(countBelow(names.map((name) => join(path, name))));
    const what = `${count(names.length, "child", "children")} of `;
    const rest = below === 0 ? " will be deleted." : ` and ${inWords(below)} will be deleted.`;
    const content = [
        element("p", {}, what, element("strong", { class: "mono" }, path), rest),
        going(
            path,
            names.slice(0, NAMED).map((name) => [name]),
            names.length,
        ),
    ];
    open(
        `Delete ${count(names.length, "child", "children")}`,
        content,
        below,
        names.length,
        async (tell, signal) => {
            await work("DELETE", "children", { path, names, below: below ?? -1 }, tell, signal);
            done();
            notice(`Deleted ${count(names.length, "znode")}${below ? `, and ${inWords(below)}` : ""}`);
        },
    );
}

function open(title, content, below, chosen, run) {
    const all = below === null ? "Delete all" : `Delete ${count(below + chosen, "znode")}`;
    const undone = element("p", { class: "soft" }, "This cannot be undone.");
    openDialog(title, [content, undone], {
        text: below + chosen === 1 ? "Delete znode" : all,
        kind: "bad",
        isLong: true,
        run,
    });
}

/** Returns null if the server cannot count them. */
async function countBelow(paths) {
    return (await send("POST", "below", { paths })).below;
}

function inWords(below) {
    return below === null ? "all descendants" : count(below, "descendant");
}

/** The first of the children that will go: [name, number of its own children]. */
function going(path, children, total) {
    if (children.length === 0) return null;
    const rows = children.map(([name, below]) =>
        element(
            "li",
            {},
            element("code", {}, join(path, name)),
            below ? element("span", { class: "soft" }, ` with ${number(below)} below`) : null,
        ),
    );
    const more = total - children.length;
    return element(
        "ul",
        { class: "going" },
        rows,
        more > 0 && element("li", { class: "soft" }, `and ${number(more)} more`),
    );
}
