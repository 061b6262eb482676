// The dialog that searches znodes by name, path or data. The server streams the results while it searches.

import { readLines } from "./api.js";
import { goTo } from "./routes.js";
import { button, element } from "./dom.js";
import { icon } from "./icons.js";
import { showModal } from "./modal.js";
import { hiddenNotes } from "./partial.js";
import { recent } from "./recent.js";
import { count, number } from "./format.js";

const DEBOUNCE = 220; // ms after the last key

export function openSearch() {
    const input = element("input", {
        type: "search",
        placeholder: "Name or path",
        "aria-label": "Search znodes",
        "aria-controls": "found",
        autocomplete: "off",
        spellcheck: "false",
        oninput: scheduleSearch,
        onkeydown: onKeyDown,
    });
    const withData = element("input", { type: "checkbox", onchange: () => (startSearch(), input.focus()) });
    const list = element("ul", { class: "found", id: "found", role: "listbox", "aria-label": "Results" });
    const status = element("p", { class: "soft", role: "status" });
    const notes = element("div");
    const dialog = element(
        "dialog",
        { class: "search", "aria-label": "Search", onclose: stopSearch, onclick: onClick },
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
        notes,
        status,
    );
    let timer, searching;
    let lastQuery = null; // the query whose results are listed
    let opensFirstResult = false; // Enter was pressed before there was a result

    function scheduleSearch() {
        clearTimeout(timer);
        opensFirstResult = false;
        timer = setTimeout(startSearch, DEBOUNCE);
    }

    async function startSearch(afterEnter = false) {
        opensFirstResult = afterEnter; // an earlier Enter applied to the previous search
        searching?.abort();
        searching = new AbortController();
        clearTimeout(timer);
        const text = (lastQuery = input.value.trim());
        list.replaceChildren();
        notes.replaceChildren();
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
            let matchCount = 0;
            for await (const part of readLines(
                "search",
                { text, data: withData.checked ? 1 : 0 },
                searching.signal,
            )) {
                matchCount += part.found.length;
                for (const path of part.found) add(path, text, null, part.texts?.[path]);
                notes.replaceChildren(...hiddenNotes("matches", part.hidden));
                const searchedText = `${count(part.seen, "znode")} searched`;
                if (part.end === "many")
                    status.textContent = `Showing the first ${number(matchCount)} results. Type more to narrow the search.`;
                else
                    status.textContent = part.end
                        ? `${matchCount ? number(matchCount) : "Nothing"} found · ${searchedText}${hint(matchCount)}`
                        : `${searchedText} …`;
            }
        } catch (error) {
            if (error.name !== "AbortError") status.textContent = error.message;
        }
    }

    function hint(matchCount) {
        return matchCount || withData.checked ? "" : " (names only)";
    }

    /** Adds a result. `excerpt` is the part of the znode's data that contains the text. */
    function add(path, text, label = null, excerpt = undefined) {
        if (opensFirstResult) return choose(path);
        const first = list.childElementCount === 0;
        list.append(
            element(
                "li",
                { role: "option", "data-path": path, "aria-selected": first },
                label ?? (excerpt === undefined ? highlighted(path, text) : path),
                excerpt && element("div", { class: "soft" }, highlighted(excerpt, text)),
            ),
        );
    }

    function onKeyDown(event) {
        const selected = list.querySelector('[aria-selected="true"]');
        if (event.key === "Enter") {
            if (selected && lastQuery === input.value.trim()) return choose(selected.dataset.path);
            opensFirstResult = true;
            if (lastQuery !== input.value.trim()) startSearch(true);
        }
        const next = { ArrowDown: selected?.nextElementSibling, ArrowUp: selected?.previousElementSibling }[
            event.key
        ];
        if (event.key.startsWith("Arrow") && event.key !== "ArrowLeft" && event.key !== "ArrowRight")
            event.preventDefault();
        if (!next) return;
        selected.setAttribute("aria-selected", false);
        next.setAttribute("aria-selected", true);
        next.scrollIntoView({ block: "nearest" });
    }

    function onClick(event) {
        const row = event.target.closest("[data-path]");
        if (row) choose(row.dataset.path);
    }

    function choose(path) {
        opensFirstResult = false;
        dialog.close();
        goTo("tree", path.replace(/(?!^)\/+$/, ""));
        document.body.classList.add("shows-znode"); // even for the root or the current znode
    }

    function stopSearch() {
        searching?.abort();
        clearTimeout(timer);
    }

    showModal(dialog, () => dialog.close());
    input.focus();
    startSearch();
}

/** Returns `path` with the last occurrence of `text` highlighted. */
function highlighted(path, text) {
    const start = path.toLowerCase().lastIndexOf(text.toLowerCase());
    if (start < 0) return path;
    const end = start + text.length;
    return [path.slice(0, start), element("mark", {}, path.slice(start, end)), path.slice(end)];
}
