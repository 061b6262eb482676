// The confirmation dialogs for deleting znodes, which list what will be deleted.

import { read, send, runLongWrite } from "../api.js";
import { goTo, join, nameOf, parentOf, currentRoute } from "../routes.js";
import { openDialog } from "../dialog.js";
import { element } from "../dom.js";
import { beforeOpening } from "../modal.js";
import { notice } from "../notices.js";
import { count, number } from "../format.js";

const NAMES_SHOWN = 8;

export async function openRemove({ path, stat }) {
    const [below, { children }] = stat.children
        ? await beforeOpening(Promise.all([countBelow([path]), read("children", { path, count: NAMES_SHOWN })]))
        : [0, { children: [] }];
    const content = [
        element(
            "p",
            {},
            element("strong", { class: "mono" }, path),
            stat.children ? ` and ${describeDescendants(below)} will be deleted.` : " will be deleted.",
        ),
        deletionList(
            path,
            children.map(({ name, stat }) => [name, stat?.children]),
            stat.children,
        ),
    ];
    openConfirmation(`Delete ${nameOf(path)}`, content, below, 1, async (onProgress, signal) => {
        const fields = { path, version: stat.version, czxid: stat.czxid, below: below ?? -1 };
        await runLongWrite("DELETE", "znode", fields, onProgress, signal);
        notice(`Deleted ${path}`);
        // The user may have navigated away in the meantime.
        const isShown = `${currentRoute().path}/`.startsWith(`${path}/`);
        return () => isShown && goTo("tree", parentOf(path), { replace: true });
    });
}

/** Deletes some of a znode's children. `done` is called after they have been deleted. */
export async function openRemoveChildren(path, names, done) {
    const paths = names.map((name) => join(path, name));
    const [below, { stat }] = await beforeOpening(Promise.all([countBelow(paths), read("children", { path, count: 0 })]));
    const subject = `${count(names.length, "child", "children")} of `;
    const rest = below === 0 ? " will be deleted." : ` and ${describeDescendants(below)} will be deleted.`;
    const content = [
        element("p", {}, subject, element("strong", { class: "mono" }, path), rest),
        deletionList(
            path,
            names.slice(0, NAMES_SHOWN).map((name) => [name]),
            names.length,
        ),
    ];
    openConfirmation(
        `Delete ${count(names.length, "child", "children")}`,
        content,
        below,
        names.length,
        async (onProgress, signal) => {
            const fields = { path, names, pzxid: stat.pzxid, below: below ?? -1 };
            await runLongWrite("DELETE", "children", fields, onProgress, signal);
            done();
            notice(`Deleted ${count(names.length, "znode")}${below ? `, and ${describeDescendants(below)}` : ""}`);
        },
    );
}

function openConfirmation(title, content, below, selectedCount, run) {
    const all = below === null ? "Delete all" : `Delete ${count(below + selectedCount, "znode")}`;
    const undone = element("p", { class: "soft" }, "This cannot be undone.");
    openDialog(title, [content, undone], {
        text: below + selectedCount === 1 ? "Delete znode" : all,
        kind: "bad",
        isLong: true,
        run,
    });
}

/** Returns the total number of descendants, or null if the server cannot count them. */
async function countBelow(paths) {
    return (await send("POST", "below", { paths })).below;
}

function describeDescendants(below) {
    return below === null ? "all descendants" : count(below, "descendant");
}

/** Lists the first children that will be deleted. Each of `children` is [name, number of its own children]. */
function deletionList(path, children, total) {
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
        { class: "deletion-list" },
        rows,
        more > 0 && element("li", { class: "soft" }, `and ${number(more)} more`),
    );
}
