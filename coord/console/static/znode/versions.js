// The dialog that compares a znode's earlier versions with its current data, and can open one in the editor.

import { readLines } from "../api.js";
import { openDialog } from "../dialog.js";
import { button, element } from "../dom.js";
import { saveFile } from "../files.js";
import { nameOf } from "../routes.js";
import { dateTime, size } from "../format.js";
import { fromBase64, textOf } from "./bytes.js";
import { draftOf } from "./drafts.js";
import { decompress } from "./gzip.js";
import { sideBySide } from "./diff_view.js";

/**
 * `znode` is the response of /api/znode, or null if the znode was deleted. `onEdit` is called with a version's text
 * and the version, and is falsy if the console is read-only.
 */
export function openVersions(path, znode, onEdit) {
    const list = element("ul", {
        class: "versions",
        role: "listbox",
        "aria-label": "Versions",
        onkeydown: onKeyDown,
    });
    const status = element("p", { class: "soft", role: "status" }, "Searching the archive …");
    const comparison = element("div", { class: "version" });
    const searching = new AbortController();
    const dialog = openDialog("Earlier versions", [
        element("p", { class: "mono" }, path),
        list,
        status,
        comparison,
    ]);
    dialog.classList.add("wide-dialog");
    dialog.addEventListener("close", () => searching.abort());

    async function search() {
        let end = null;
        try {
            for await (const line of readLines("versions", { path }, searching.signal)) {
                if (line.end) end = line.end;
                else add({ ...line, ...(line.data ? await decompress(line.data) : {}) });
            }
            status.textContent =
                {
                    all: list.childElementCount
                        ? "The list has only the archived versions that you have permission to read."
                        : "The archive has no version that you have permission to read.",
                    many: "Older versions may exist. To list them all, run coord inspect --log.",
                }[end ?? ""] ?? "The search stopped early, possibly because it ran out of memory.";
        } catch (error) {
            if (error.name !== "AbortError") status.textContent = error.message;
        }
    }

    function add(version) {
        const label = version.data === null ? "deleted" : `version ${version.version}`;
        const row = element(
            "li",
            {
                role: "option",
                tabindex: 0,
                onclick: () => choose(row, version),
                onfocus: () => choose(row, version),
            },
            element("span", {}, label),
            element("span", { class: "soft" }, dateTime(version.time_ms)),
            element("span", { class: "soft" }, version.who.join(", ")),
        );
        list.append(row);
        if (list.childElementCount === 1) choose(row, version);
    }

    function onKeyDown(event) {
        const row = document.activeElement;
        const next = { ArrowDown: row.nextElementSibling, ArrowUp: row.previousElementSibling }[event.key];
        if (!next) return;
        event.preventDefault();
        next.focus();
    }

    function choose(row, version) {
        for (const option of list.children) option.setAttribute("aria-selected", option === row);
        if (version.data === null) return comparison.replaceChildren();
        const bytes = fromBase64(version.data);
        const [oldText, currentText] = [textOf(bytes), znode ? textOf(fromBase64(znode.data)) : ""];
        const name = `Version ${version.version}`;
        const tools = element(
            "div",
            { class: "card-tools" },
            button("Save as a file", { onclick: () => saveFile(nameOf(path), bytes) }),
            onEdit &&
                oldText !== null &&
                button("Edit this text", {
                    class: "button button-main",
                    onclick: () => edit(oldText, version),
                }),
        );
        comparison.replaceChildren(
            oldText === null || currentText === null
                ? element("p", { class: "soft" }, `${name} holds ${size(bytes.length)} of binary data.`)
                : sideBySide(name, oldText, znode ? "Current" : "Current (deleted)", currentText),
            tools,
        );
    }

    function edit(text, version) {
        if (draftOf(path) && !confirm("Replace your unsaved changes with this text?")) return;
        dialog.close();
        onEdit(text, version);
    }

    search();
}
