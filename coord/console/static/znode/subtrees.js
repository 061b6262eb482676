// The dialogs that copy, move, export and import a subtree.

import { download, runLongWrite } from "../api.js";
import { goTo, join, nameOf } from "../routes.js";
import { field, openDialog } from "../dialog.js";
import { element } from "../dom.js";
import { chooseFile, saveFile } from "../files.js";
import { beforeOpening } from "../modal.js";
import { notice } from "../notices.js";
import { count, size } from "../format.js";
import { moveDrafts } from "./drafts.js";

/** Copies a subtree to another path, or moves it there. The first argument is the response of /api/znode. */
export function openCopy({ path, stat }, isMove) {
    const to = element("input", {
        autofocus: true,
        autocapitalize: "off",
        autocomplete: "off",
        spellcheck: "false",
    });
    to.value = isMove ? path : `${path}-copy`;
    const hint = isMove
        ? "The whole subtree is moved. Applications that use the old path are not redirected."
        : "The whole subtree is copied with its ACLs.";
    openDialog(
        isMove ? "Move or rename" : "Copy",
        [element("p", { class: "mono" }, path), field("New path", to, hint)],
        {
            text: isMove ? "Move" : "Copy",
            isLong: true,
            run: async (onProgress, signal) => {
                if (to.value === path) throw new Error("The new path must differ from the current one.");
                const body = { path, to: to.value, move: isMove, czxid: stat.czxid };
                const notes = await runLongWrite("POST", "copy", body, onProgress, signal);
                if (isMove) moveDrafts(path, to.value);
                notice([`${isMove ? "Moved" : "Copied"} to ${to.value}`, ...notes].join("; "));
                return () => goTo("tree", to.value);
            },
        },
    );
    to.setSelectionRange(to.value.lastIndexOf("/") + 1, to.value.length);
}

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

export async function openImport(parent) {
    const file = await beforeOpening(chooseFile());
    const name = element("input", {
        autofocus: true,
        autocapitalize: "off",
        autocomplete: "off",
        spellcheck: "false",
    });
    name.value = join(parent, file.name.replace(/( \(\d+\))?\.\w+$/, ""));
    const conflict = element(
        "select",
        {},
        element("option", { value: "fail" }, "Import nothing"),
        element("option", { value: "skip" }, "Skip it"),
        element("option", { value: "replace" }, "Replace its data and ACL"),
    );
    openDialog(
        "Import",
        [
            element("p", {}, `${file.name}, ${size(file.size)}`),
            field("Path", name),
            field("If a znode exists", conflict),
        ],
        {
            text: "Import",
            isLong: true,
            run: async (onProgress, signal) => {
                const fields = { path: name.value, on_conflict: conflict.value };
                const notes = await runLongWrite("POST", "import", file, onProgress, signal, fields);
                notice([`Imported to ${name.value}`, ...notes].join("; "));
                return () => goTo("tree", name.value);
            },
        },
    );
}
