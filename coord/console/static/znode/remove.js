// The confirmation dialogs for deleting znodes, which list what will be deleted. If the server finds a znode or a
// session that a dialog's preview does not cover, it deletes nothing. It sends a new preview, which the user has to confirm.

import { read, send, runLongWrite } from "../api.js";
import { goTo, join, nameOf, parentOf, currentRoute } from "../routes.js";
import { NOT_UNDONE, openDialog, relabelAction } from "../dialog.js";
import { element } from "../dom.js";
import { beforeOpening } from "../modal.js";
import { notice } from "../notices.js";
import { count, number } from "../format.js";
import { describeCount, draftWarning, sessionWarning } from "./consequences.js";

const NAMES_SHOWN = 8;
const PARTIAL_PREVIEW =
    "So far, only a part of these znodes was searched for locks and other ephemeral znodes. " +
    "If the rest has other sessions, you will be asked again before anything is deleted.";

export function openRemove({ path, stat }) {
    async function describe({ below }) {
        const { children, total } = await read("children", { path, count: NAMES_SHOWN });
        const shown = children.map(({ name }) => join(path, name));
        return [
            element("p", {}, element("strong", { class: "mono" }, path), describeRest(below)),
            await deletionList(shown, total),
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
    const describe = async ({ below }) => [
        element("p", {}, `${subject} of `, element("strong", { class: "mono" }, path), describeRest(below)),
        await deletionList(paths.slice(0, NAMES_SHOWN), paths.length),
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
    let sessions = new Set(); // those of all previews, so that programs that take turns are confirmed only once

    async function show(latest) {
        const allSessions = new Set([...sessions, ...latest.sessions.ids]);
        const parts = [
            ...(await describe(latest)),
            sessionWarning(latest.sessions, allSessions.size - latest.sessions.ids.length),
            latest.is_partial && element("p", { class: "soft" }, PARTIAL_PREVIEW),
            draftWarning(paths, "They stay as drafts in this tab."),
            element("p", { class: "soft" }, "This cannot be undone."),
        ];
        content.replaceChildren(...parts.filter(Boolean));
        preview = latest;
        sessions = allSessions;
    }

    function buttonText() {
        if (preview.below === null) return "Delete all";
        const total = preview.below + paths.length;
        return total === 1 ? "Delete znode" : `Delete ${count(total, "znode")}`;
    }

    async function run(onProgress, signal) {
        const confirmed = { zxid: preview.zxid, below: preview.below, sessions: [...sessions].join(" ") };
        try {
            return await remove(confirmed, onProgress, signal);
        } catch (error) {
            if (error.kind === "unconfirmed") {
                await show(error.details.preview);
                relabelAction(dialog, buttonText(), "bad");
            }
            throw error;
        }
    }

    function onFailure(progress, isFinal) {
        if (isFinal && !(progress.doing === "deleting" && progress.done > 0)) return null;
        relabelAction(dialog, "Delete the rest", "bad"); // the number of the remaining znodes is unknown
        return [NOT_UNDONE, describeCount(progress, "deleting", "deleted"), "To delete the rest, confirm again."];
    }

    await beforeOpening(send("POST", "below", { paths }).then(show));
    const dialog = openDialog(title, content, { text: buttonText(), kind: "bad", isLong: true, run, onFailure });
}

function describeRest(below) {
    return below === 0 ? " will be deleted." : ` and ${describeDescendants(below)} will be deleted.`;
}

function describeDescendants(below) {
    return below === null ? "all descendants" : count(below, "descendant");
}

/** Lists the `paths` of the first children that will be deleted, each with the number of its descendants. */
async function deletionList(paths, total) {
    if (paths.length === 0) return null;
    const { counts } = await send("POST", "counts", { paths });
    const rows = paths.map((path, index) =>
        element(
            "li",
            {},
            element("code", {}, path),
            counts[index] ? element("span", { class: "soft" }, ` with ${number(counts[index])} below`) : null,
        ),
    );
    const more = total - paths.length;
    return element(
        "ul",
        { class: "deletion-list" },
        rows,
        more > 0 && element("li", { class: "soft" }, `and ${number(more)} more`),
    );
}
