// The dialogs that export and import a subtree.

import { download, runLongWrite, send } from "../api.js";
import { goTo, nameOf } from "../routes.js";
import { field, openDialog, relabelAction } from "../dialog.js";
import { element } from "../dom.js";
import { chooseFile, saveFile } from "../files.js";
import { beforeOpening } from "../modal.js";
import { notice } from "../notices.js";
import { pathList } from "../partial.js";
import { count, size } from "../format.js";
import { toBase64 } from "./bytes.js";
import { describeCount, describeTemporaryAcls, draftWarning, ephemeralWarning, hasWritten } from "./consequences.js";

const HEADER_BYTES_MAX = 64 * 1024;

export function openExport(path) {
    const content = [
        element(
            "p",
            {},
            element("strong", { class: "mono" }, path),
            " and its descendants are saved to a file.",
        ),
        element(
            "p",
            { class: "soft" },
            "To load the file, use “Import” or ",
            element("code", {}, "coord import"),
            ".",
        ),
    ];
    const dialog = openDialog("Export", content, {
        text: "Export",
        isLong: true,
        isRead: true,
        onFailure: () => "No file was saved.",
        run: async (onProgress, signal) => {
            const { file, ephemerals, hidden } = await download(path, onProgress, signal);
            const name = `${path === "/" ? "root" : nameOf(path)}.jsonl`;
            saveFile(name, file);
            notice(`Exported to ${name}`);
            if (ephemerals)
                notice(`${count(ephemerals, "ephemeral znode was", "ephemeral znodes were")} skipped.`);
            if (hidden)
                notice(
                    `The server hid the password hashes in ${count(hidden, "ACL")}, so importing this file would ` +
                        "lock their owners out. Log in as a user with admin permission and export again.",
                    "bad",
                );
        },
    });
    dialog.querySelector("form").requestSubmit(); // the dialog has no inputs, so start immediately
}

export async function openImport() {
    const file = await beforeOpening(chooseFile());
    const name = element("input", {
        autofocus: true,
        autocapitalize: "off",
        autocomplete: "off",
        spellcheck: "false",
        oninput: () => showPreview(null),
    });
    name.value = (await beforeOpening(exportedPath(file))) ?? "";
    const conflict = element(
        "select",
        { oninput: () => showPreview(null) },
        element("option", { value: "fail" }, "Import nothing"),
        element("option", { value: "skip" }, "Skip it"),
        element("option", { value: "replace" }, "Replace its data and ACL"),
    );
    const replacements = element("div", { class: "dialog-part" });
    let preview = null; // the existing znodes that the dialog shows, which the next click replaces
    let fields = null; // the arguments of the latest attempt
    const dialog = openDialog(
        "Import",
        [
            element("p", {}, `${file.name}, ${size(file.size)}`),
            field("Path", name, "The default is the path that was exported."),
            field("If a znode exists", conflict),
            replacements,
        ],
        {
            text: "Import",
            isLong: true,
            run,
            onFailure: (progress, isFinal) => describeImport(fields, progress, isFinal),
        },
    );

    async function run(onProgress, signal) {
        fields = { path: name.value, on_conflict: conflict.value, zxid: preview?.zxid ?? -1 };
        let imported = null;
        const onReport = (report) => {
            imported = report.imported;
            onProgress(report);
        };
        try {
            const notes = await runLongWrite("POST", "import", file, onReport, signal, fields);
            notice([describeResult(imported), ...notes].join("; "));
        } catch (error) {
            const isCurrent = fields.path === name.value && fields.on_conflict === conflict.value;
            if (error.kind === "unconfirmed" && isCurrent) showPreview(error.details.preview);
            throw error;
        }
        return () => goTo("tree", fields.path);
    }

    function showPreview(latest) {
        preview = latest;
        replacements.replaceChildren(...(preview ? describeReplacements(name.value, preview) : []));
        if (preview) relabelAction(dialog, `Import and replace ${count(preview.existing.total, "znode")}`, "bad");
        else relabelAction(dialog, "Import");
    }
}

/** Returns the path in the header of an export, or null for any other file. */
async function exportedPath(file) {
    const start = new Uint8Array(await file.slice(0, HEADER_BYTES_MAX).arrayBuffer());
    return (await send("POST", "header", { data: toBase64(start) })).path;
}

function describeReplacements(path, { existing, ephemerals }) {
    return [
        element("p", {}, `The data and ACL of ${pathList(existing)} will be replaced. This cannot be undone.`),
        ephemeralWarning(ephemerals, "Their owners are not told that their data was replaced."),
        draftWarning([path], "They stay as drafts in this tab."),
    ].filter(Boolean);
}

function describeResult({ path, created, replaced, skipped }) {
    const existing = count(skipped, "existing znode was", "existing znodes were");
    if (created + replaced === 0) return `No znode was imported to ${path}: ${existing} skipped`;
    const outcomes = Object.entries({ created, replaced, skipped }).filter(([, znodes]) => znodes > 0);
    const counts = outcomes.map(([outcome, znodes]) => `${count(znodes, "znode")} ${outcome}`);
    return `Imported to ${path}: ${counts.join(", ")}`;
}

function describeImport({ path, on_conflict }, progress, isFinal) {
    if (isFinal && !hasWritten(progress)) return null;
    return [
        describeCount(progress, "importing", "imported"),
        `The file has all the data, and ${path} may be incomplete.`,
        on_conflict === "fail" ? "To finish, choose “Skip it” and import again." : "To finish, import again.",
        describeTemporaryAcls(progress),
    ];
}
