// The dialog that copies or moves a subtree. A move is a copy followed by a second request, which deletes the
// originals. After any interruption, the dialog therefore knows which path has all the data.
//
// An existing target may be another subtree or the result of an earlier move, and nothing tells them apart. Unless this
// dialog has begun the move, the user must therefore tick a checkbox, which the Enter key cannot do.

import { runLongWrite } from "../api.js";
import { goTo } from "../routes.js";
import { checkbox, field, openDialog, relabelAction } from "../dialog.js";
import { element } from "../dom.js";
import { notice } from "../notices.js";
import { describeCount, describeTemporaryAcls, draftWarning, hasWritten, warning } from "./consequences.js";
import { moveDrafts } from "./drafts.js";

const DELETING = "deleting the originals";

/** Copies a subtree to another path, or moves it there. The first argument is the response of /api/znode. */
export function openCopy({ path, stat }, isMove) {
    const verb = isMove ? "Move" : "Copy";
    const resumeText = `${verb} the rest`;
    const to = element("input", {
        autofocus: true,
        autocapitalize: "off",
        autocomplete: "off",
        spellcheck: "false",
        oninput: withdrawMerge,
    });
    to.value = isMove ? path : `${path}-copy`;
    const hint = isMove
        ? "The whole subtree is moved, unless it has ephemeral znodes. " +
          "Applications that use the old path are not redirected."
        : "The whole subtree is copied with its ACLs.";
    const mergeBox = element("input", { oninput: updateButton });
    const mergeOffer = element("div", { class: "dialog-part" });
    let attempt = null; // the latest one: {target, merges, resumes, isCopied, error}
    let unfinished = null; // the target that the dialog offers to complete
    let mayHaveDeleted = false; // whether an interrupted attempt may have deleted originals
    const dialog = openDialog(
        isMove ? "Move or rename" : "Copy",
        [
            element("p", { class: "mono" }, path),
            field("New path", to, hint),
            isMove && draftWarning([path], "They move with their znodes, and stay unsaved."),
            mergeOffer,
        ],
        { text: verb, isLong: true, run, onFailure },
    );
    to.setSelectionRange(to.value.lastIndexOf("/") + 1, to.value.length);

    async function run(onProgress, signal) {
        const target = to.value;
        const merges = mergeBox.checked;
        attempt = { target, merges, resumes: merges || target === unfinished, isCopied: false, error: null };
        if (target === path) throw new Error("The new path must differ from the current one.");
        const body = { path, to: target, move: isMove, czxid: stat.czxid, resume: attempt.resumes };
        let notes = [];
        try {
            notes = await runLongWrite("POST", "copy", body, onProgress, signal);
            attempt.isCopied = true;
            if (isMove) await runLongWrite("DELETE", "originals", body, onProgress, signal);
        } catch (error) {
            attempt.error = error;
            throw error;
        }
        if (isMove) moveDrafts(path, target);
        notice([`${isMove ? "Moved" : "Copied"} to ${target}`, ...notes].join("; "));
        return () => goTo("tree", target);
    }

    function onFailure(progress, isFinal) {
        const { target, merges, resumes, isCopied, error } = attempt;
        if (error?.kind === "no_node" && error.details.path === path)
            return `It was already moved or deleted. If ${target} exists, keep it: it may have the only copy.`;
        if (error?.kind === "target_exists") return offerExistingTarget(target);
        if (error?.kind === "temporary_acl") return describeSource(target, false); // the error says how to finish
        if (isFinal && !resumes && !isCopied && !hasWritten(progress)) return null;
        const isAccepted = isCopied || Boolean(progress.doing); // the server checks the target before any step
        if (isAccepted && !merges) offerToResume(target);
        // A change of the login closes the dialog, and its page has its own advice.
        const finish = dialog.open && `To finish, click “${buttonText(target)}”.`;
        const isDeleting = isCopied && (!isFinal || progress.doing === DELETING);
        if (!isDeleting) {
            const mayKeepEntries = !isCopied && (!isFinal || hasWritten(progress));
            const entries = mayKeepEntries && describeTemporaryAcls(progress);
            const source = describeSource(target, isAccepted && !resumes && !isCopied);
            return [describeCount(progress, "importing", "copied"), source, finish, entries];
        }
        mayHaveDeleted = true;
        return [
            `Do not delete ${target}: it has all the data, except for later changes by other clients to ${path}.`,
            describeCount(progress, DELETING, `deleted from ${path}`) ?? "Some originals may have been deleted.",
            finish,
        ];
    }

    /** Says where the data is, if the latest attempt has deleted nothing. Only a new, unfinished copy rules out a move. */
    function describeSource(target, isFirstCopy) {
        if (isFirstCopy && !mayHaveDeleted)
            return `Nothing was deleted, so ${path} has all the data. The copy at ${target} may be incomplete.`;
        return (
            "This attempt has deleted nothing. " +
            `Delete neither ${path} nor ${target}: each may have data that the other lacks.`
        );
    }

    function offerExistingTarget(target) {
        if (!isMove) offerToResume(target);
        else if (to.value === target) offerMerge(target);
        const choice = isMove
            ? "confirm the merge, which also finishes an interrupted move"
            : `click “${resumeText}”, which adds the missing znodes and overwrites nothing`;
        return [
            "If an interrupted move has left it, do not delete it: it may have the only copy of some znodes.",
            dialog.open && `Choose another path, or ${choice}.`,
        ];
    }

    function offerMerge(target) {
        mergeOffer.replaceChildren(
            warning(
                `Moving to ${target} merges two subtrees: their children will be mixed, and ${path} will be removed. ` +
                    "Nothing is overwritten, but the merge cannot be undone.",
            ),
            checkbox(`Merge ${path} into ${target}`, mergeBox),
        );
    }

    function withdrawMerge() {
        mergeBox.checked = false;
        mergeOffer.replaceChildren();
        updateButton();
    }

    function offerToResume(target) {
        unfinished = target;
        updateButton();
    }

    function updateButton() {
        relabelAction(dialog, buttonText(to.value), mergeBox.checked ? "bad" : "main");
    }

    function buttonText(target) {
        if (mergeBox.checked) return "Merge";
        return target === unfinished ? resumeText : verb;
    }
}
