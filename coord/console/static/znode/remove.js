// The confirmation dialogs for deleting znodes, which list what will be deleted. The server deletes nothing that was
// created after a dialog's preview. It sends a new preview instead, which the user has to confirm.

import { read, send, runLongWrite } from "../api.js";
import { goTo, join, nameOf, parentOf, currentRoute } from "../routes.js";
import { NOT_UNDONE, openDialog, relabelAction } from "../dialog.js";
import { element } from "../dom.js";
import { beforeOpening } from "../modal.js";
import { notice } from "../notices.js";
import { count, number } from "../format.js";
import { describeCount, draftWarning, ephemeralWarning } from "./consequences.js";

const NAMES_SHOWN = 8;

export function openRemove({ path, stat }) {
    async function describe({ below }) {
        const { children, total } = await read("children", { path, count: NAMES_SHOWN });
        const rows = children.map(({ name, stat }) => [name, stat?.children]);
        return [
            element("p", {}, element("strong", { class: "mono" }, path), describeRest(below)),
            deletionList(path, rows, total),
        ];
    }

    return openConfirmation(`Delete ${nameOf(path)}`, [path], describe, async (confirmed, onProgress, signal) => {
        const fields = { ...confirmed, path, version: stat.children ? -1 : stat.version, czxid: stat.czxid };
        await runLongWrite("DELETE", "znode", fields, onProgress, signal);
        notice(`Deleted ${path}`);
        // The user may have navigated away in the meantime.
        const isShown = `${currentRoute().path}/`.startsWith(`${path}/`);
        return () => isShown && goTo("tree", parentOf(path), { replace: true });
    });
}

/** Deletes some of a znode's children. `done` is called after they have been deleted. */
export function openRemoveChildren(path, names, done) {
    const paths = names.map((name) => join(path, name));
    const subject = count(names.length, "child", "children");
    const rows = names.slice(0, NAMES_SHOWN).map((name) => [name]);
    const describe = ({ below }) => [
        element("p", {}, `${subject} of `, element("strong", { class: "mono" }, path), describeRest(below)),
        deletionList(path, rows, names.length),
    ];
    return openConfirmation(`Delete ${subject}`, paths, describe, async (confirmed, onProgress, signal) => {
        await runLongWrite("DELETE", "children", { ...confirmed, path, names }, onProgress, signal);
        done();
        const { below } = confirmed;
        notice(`Deleted ${count(names.length, "znode")}${below ? `, and ${describeDescendants(below)}` : ""}`);
    });
}

/**
 * Asks before the subtrees at `paths` are deleted. `describe` returns the elements that show a preview. `remove` is
 * the dialog's long action, whose additional first argument has the request's fields for the confirmed preview.
 */
async function openConfirmation(title, paths, describe, remove) {
    const content = element("div", { class: "dialog-part" });
    let preview = null;

    async function show(latest) {
        const parts = [
            ...(await describe(latest)),
            ephemeralWarning(
                latest.ephemerals,
                "A program that holds a lock or leads here loses that role, and another one can take over while it " +
                    "is still running. Make sure that the owners have exited.",
            ),
            draftWarning(paths, "They stay as drafts in this tab."),
            element("p", { class: "soft" }, "This cannot be undone."),
        ];
        content.replaceChildren(...parts.filter(Boolean));
        preview = latest;
    }

    function buttonText() {
        if (preview.below === null) return "Delete all";
        const total = preview.below + paths.length;
        return total === 1 ? "Delete znode" : `Delete ${count(total, "znode")}`;
    }

    async function run(onProgress, signal) {
        try {
            return await remove({ ...preview, ephemerals: preview.ephemerals.total }, onProgress, signal);
        } catch (error) {
            if (error.kind === "unconfirmed") await show(error.details.preview);
            relabelAction(dialog, buttonText(), "bad");
            throw error;
        }
    }

    await beforeOpening(send("POST", "below", { paths }).then(show));
    const dialog = openDialog(title, content, { text: buttonText(), kind: "bad", isLong: true, run, onFailure });
}

function onFailure(progress, isFinal) {
    if (isFinal && !(progress.doing === "deleting" && progress.done > 0)) return null;
    return [NOT_UNDONE, describeCount(progress, "deleting", "deleted"), "To delete the rest, confirm again."];
}

function describeRest(below) {
    return below === 0 ? " will be deleted." : ` and ${describeDescendants(below)} will be deleted.`;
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
