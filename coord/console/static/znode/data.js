// The card with a znode's data: as text, JSON or hexadecimal numbers.

import { button, element } from "../dom.js";
import { icon } from "../icons.js";
import { notice } from "../notices.js";
import { size } from "../words.js";
import { bestForm, isJson, textOf } from "./bytes.js";
import { isWide, showHex } from "./hex.js";
import { showJson } from "./json.js";

const SHOWN = 100_000; // characters
const FORMS = { json: "JSON", text: "Text", hex: "Hex" };

/**
 * `save` makes a file of the data, `edit` opens the editor at a place in the text, and `upload` asks for a file, if
 * that is possible. `form` was chosen before, and `choose` is told of the next.
 */
export function dataCard(bytes, { save, edit, upload, form, choose }) {
    const text = textOf(bytes);
    const can = { json: text !== null && bytes.length > 0 && isJson(text), text: text !== null, hex: true };
    const editIt = ({ target }) => target.closest("summary, button") || edit(placeAt(target));
    const content = element("div", { class: "data-content", ondblclick: edit ? editIt : null });
    const choices = Object.entries(FORMS).map(([form, label]) =>
        element(
            "button",
            { type: "button", disabled: !can[form], onclick: () => (show(form), choose(form)) },
            label,
        ),
    );

    function show(form) {
        for (const [at, one] of Object.keys(FORMS).entries())
            choices[at].setAttribute("aria-pressed", one === form);
        if (form === "hex") content.replaceChildren(showHex(bytes, isWide(content)));
        else content.replaceChildren(form === "json" ? showJson(text) : showText(text));
    }

    const tools = element(
        "div",
        { class: "card-tools" },
        text !== null &&
            bytes.length > 0 &&
            button(
                "",
                {
                    class: "icon-button",
                    "aria-label": "Copy the data",
                    title: "Copy",
                    onclick: () => copy(text),
                },
                icon("copy"),
            ),
        bytes.length > 0 &&
            button(
                "",
                {
                    class: "icon-button",
                    "aria-label": "Save the data as a file",
                    title: "Save as a file",
                    onclick: save,
                },
                icon("download"),
            ),
        upload &&
            button(
                "",
                {
                    class: "icon-button",
                    "aria-label": "Replace the data with a file",
                    title: "Replace with a file",
                    onclick: upload,
                },
                icon("upload"),
            ),
        edit && button("Edit", { onclick: () => edit(), "aria-keyshortcuts": "e" }, icon("edit")),
    );
    const head = element("div", { class: "card-head" }, element("h2", {}, "Data"), tools);
    if (bytes.length === 0) head.insertBefore(element("span", { class: "soft" }, "none"), tools);
    else
        head.insertBefore(
            element("div", { class: "choice", role: "group", "aria-label": "Show the data as" }, choices),
            tools,
        );
    const card = element("section", { class: "card data-card" }, head, bytes.length > 0 && content);
    // In the next frame, the card has its width, which decides how many bytes fit into a row.
    if (bytes.length > 0) requestAnimationFrame(() => show(can[form] ? form : bestForm(text)));
    return card;
}

/** Returns the place in the data behind what was double-clicked; 0 if there is none. */
function placeAt(target) {
    const box = target.closest(".text");
    if (!box) return Number(target.closest("[data-end]")?.dataset.end ?? 0);
    const { focusNode, focusOffset } = getSelection(); // the browser has selected the word
    if (!box.contains(focusNode)) return 0;
    const before = new Range();
    before.setStart(box, 0);
    before.setEnd(focusNode, focusOffset);
    return before.toString().length;
}

/** A browser takes seconds to lay out a megabyte of text. */
function showText(text) {
    const box = element("pre", { class: "text" }, text.slice(0, SHOWN));
    if (text.length > SHOWN) {
        const rest = element(
            "button",
            { type: "button", class: "link", onclick: () => rest.replaceWith(text.slice(SHOWN)) },
            `\nShow the remaining ${size(text.length - SHOWN)}`,
        );
        box.append(rest);
    }
    return box;
}

export async function copy(text) {
    try {
        await navigator.clipboard.writeText(text);
        notice("Copied");
    } catch {
        notice("The browser blocked access to the clipboard. Copying requires HTTPS or localhost.", "bad");
    }
}
