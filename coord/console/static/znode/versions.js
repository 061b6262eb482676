// Earlier versions of a znode, compared with what it is now. One of them can be taken into the editor.

import { readLines } from "../api.js";
import { openDialog } from "../dialog.js";
import { button, element } from "../dom.js";
import { saveFile } from "../files.js";
import { nameOf } from "../address.js";
import { moment, size } from "../words.js";
import { fromBase64, textOf } from "./bytes.js";
import { unpacked } from "./packed.js";
import { sideBySide } from "./sides.js";

/**
 * `found`: see `read_znode`; null if the znode is deleted. `take` is called with a text and the version that it
 * is from; null if the console is read-only.
 */
export function openVersions(path, found, take) {
    const list = element("ul", {
        class: "versions",
        role: "listbox",
        "aria-label": "Versions",
        onkeydown: pressed,
    });
    const status = element("p", { class: "soft", role: "status" }, "Searching the archive …");
    const shown = element("div", { class: "version" });
    const searching = new AbortController();
    const dialog = openDialog("Earlier versions", [
        element("p", { class: "mono" }, path),
        list,
        status,
        shown,
    ]);
    dialog.classList.add("wide-dialog");
    dialog.addEventListener("close", () => searching.abort());

    async function search() {
        let end = null;
        try {
            for await (const line of readLines("versions", { path }, searching.signal)) {
                if (line.end) end = line.end;
                else add({ ...line, ...(line.data ? await unpacked(line.data) : {}) });
            }
            status.textContent =
                {
                    all: list.childElementCount ? "" : "The archive has no version that you have permission to read.",
                    many: "Older versions may exist. To list them all, run coord inspect --log.",
                }[end ?? ""] ?? "The search stopped early, possibly because it ran out of memory.";
        } catch (error) {
            if (error.name !== "AbortError") status.textContent = error.message;
        }
    }

    function add(version) {
        const what = version.data === null ? "deleted" : `version ${version.version}`;
        const row = element(
            "li",
            {
                role: "option",
                tabindex: 0,
                onclick: () => choose(row, version),
                onfocus: () => choose(row, version),
            },
            element("span", {}, what),
            element("span", { class: "soft" }, moment(version.time_ms)),
            element("span", { class: "soft" }, version.who.join(", ")),
        );
        list.append(row);
        if (list.childElementCount === 1) choose(row, version);
    }

    function pressed(event) {
        const row = document.activeElement;
        const next = { ArrowDown: row.nextElementSibling, ArrowUp: row.previousElementSibling }[event.key];
        if (!next) return;
        event.preventDefault();
        next.focus();
    }

    function choose(row, version) {
        for (const one of list.children) one.setAttribute("aria-selected", one === row);
        if (version.data === null) return shown.replaceChildren();
        const bytes = fromBase64(version.data);
        const [then, now] = [textOf(bytes), found ? textOf(fromBase64(found.data)) : ""];
        const name = `Version ${version.version}`;
        const tools = element(
            "div",
            { class: "card-tools" },
            button("Save as a file", { onclick: () => saveFile(nameOf(path), bytes) }),
            take &&
                then !== null &&
                button("Edit this text", {
                    class: "button button-main",
                    onclick: () => (dialog.close(), take(then, version)),
                }),
        );
        shown.replaceChildren(
            then === null || now === null
                ? element("p", { class: "soft" }, `${name} holds ${size(bytes.length)} of binary data.`)
                : sideBySide(name, then, found ? "Current" : "Current (deleted)", now),
            tools,
        );
    }

    search();
}
