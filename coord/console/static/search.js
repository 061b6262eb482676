// The search for znodes by name, path or data. The server sends what it finds while it is still searching.

import { readLines } from "./api.js";
import { goTo } from "./address.js";
import { button, element } from "./dom.js";
import { icon } from "./icons.js";
import { show } from "./modal.js";
import { recent } from "./recent.js";
import { count, number } from "./words.js";

const WAIT = 220; // ms after the last key

export function openSearch() {
    const input = element("input", {
        type: "search",
        placeholder: "Name or path",
        "aria-label": "Search znodes",
        "aria-controls": "found",
        autocomplete: "off",
        spellcheck: "false",
        oninput: later,
        onkeydown: pressed,
    });
    const withData = element("input", { type: "checkbox", onchange: () => (begin(), input.focus()) });
    const list = element("ul", { class: "found", id: "found", role: "listbox", "aria-label": "Results" });
    const status = element("p", { class: "soft", role: "status" });
    const dialog = element(
        "dialog",
        { class: "search", "aria-label": "Search", onclose: end, onclick: clicked },
        element(
            "div",
            { class: "search-head" },
            icon("search"),
            input,
            element("label", { class: "check" }, withData, "Include data"),
            button(
                "",
                { class: "icon-button narrow-only", "aria-label": "Close", onclick: () => dialog.close() },
                icon("close"),
            ),
        ),
        list,
        status,
    );
    let timer, searching;
    let searched = null; // the text whose finds are listed
    let inHurry = false; // Enter came first: go to what is found first

    function later() {
        clearTimeout(timer);
        inHurry = false;
        timer = setTimeout(begin, WAIT);
    }

    async function begin(isHurried = false) {
        inHurry = isHurried; // an Enter was meant for the search before
        searching?.abort();
        searching = new AbortController();
        clearTimeout(timer);
        const text = (searched = input.value.trim());
        list.replaceChildren();
        status.textContent = "";
        if (!text) {
            for (const path of recent()) add(path, "", path);
            status.textContent = recent().length
                ? "Recently viewed. Include a slash to match full paths."
                : "Include a slash to match full paths.";
            return;
        }
        if (text.startsWith("/")) add(text, text, `Go to ${text}`);
        try {
            let found = 0;
            for await (const part of readLines(
                "search",
                { text, data: withData.checked ? 1 : 0 },
                searching.signal,
            )) {
                found += part.found.length;
                for (const path of part.found) add(path, text, null, part.texts?.[path]);
                const searched = `${count(part.seen, "znode")} searched`;
                if (part.end === "many")
                    status.textContent = `Showing the first ${number(found)} results. Type more to narrow the search.`;
                else
                    status.textContent = part.end
                        ? `${found ? number(found) : "Nothing"} found · ${searched}${hint(found)}`
                        : `${searched} …`;
            }
        } catch (error) {
            if (error.name !== "AbortError") status.textContent = error.message;
        }
    }

    function hint(found) {
        return found || withData.checked ? "" : " (names only)";
    }

    /** `inside`: the part of its data that has the text. */
    function add(path, text, label = null, inside = undefined) {
        if (inHurry) return choose(path);
        const first = list.childElementCount === 0;
        list.append(
            element(
                "li",
                { role: "option", "data-path": path, "aria-selected": first },
                label ?? (inside === undefined ? marked(path, text) : path),
                inside && element("div", { class: "soft" }, marked(inside, text)),
            ),
        );
    }

    function pressed(event) {
        const chosen = list.querySelector('[aria-selected="true"]');
        if (event.key === "Enter") {
            if (chosen && searched === input.value.trim()) return choose(chosen.dataset.path);
            inHurry = true;
            if (searched !== input.value.trim()) begin(true);
        }
        const next = { ArrowDown: chosen?.nextElementSibling, ArrowUp: chosen?.previousElementSibling }[
            event.key
        ];
        if (event.key.startsWith("Arrow") && event.key !== "ArrowLeft" && event.key !== "ArrowRight")
            event.preventDefault();
        if (!next) return;
        chosen.setAttribute("aria-selected", false);
        next.setAttribute("aria-selected", true);
        next.scrollIntoView({ block: "nearest" });
    }

    function clicked(event) {
        const row = event.target.closest("[data-path]");
        if (row) choose(row.dataset.path);
    }

    function choose(path) {
        inHurry = false;
        dialog.close();
        goTo("tree", path.replace(/(?!^)\/+$/, ""));
        document.body.classList.add("shows-znode"); // also the root, and the znode that is shown already
    }

    function end() {
        searching?.abort();
        clearTimeout(timer);
    }

    show(dialog, () => dialog.close());
    input.focus();
    begin();
}

/** The path, with the last place that has the text marked. */
function marked(path, text) {
    const at = path.toLowerCase().lastIndexOf(text.toLowerCase());
    if (at < 0) return path;
    const end = at + text.length;
    return [path.slice(0, at), element("mark", {}, path.slice(at, end)), path.slice(end)];
}
