// The dialog that searches znodes by name, path or data. The server streams the results while it searches.

import { readLines } from "./api.js";
import { goTo, linkTo } from "./routes.js";
import { button, element } from "./dom.js";
import { icon } from "./icons.js";
import { showModal } from "./modal.js";
import { hiddenNotes } from "./partial.js";
import { recent } from "./recent.js";
import { knownPaths } from "./tree/known_znodes.js";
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
    const list = element("div", { class: "found", id: "found", role: "listbox", "aria-label": "Results" });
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
        const { signal } = searching;
        clearTimeout(timer);
        const text = (lastQuery = input.value.trim());
        list.replaceChildren();
        notes.replaceChildren();
        status.textContent = "";
        if (!text) {
            for (const path of recent()) add(path, path);
            status.textContent = recent().length
                ? "Recently viewed. Include a slash to match full paths."
                : "Include a slash to match full paths.";
            return;
        }
        const addTypedPath = () => add(text.replace(/(?!^)\/+$/, ""), `Go to ${text}`);
        let isTypedPathDue = text.startsWith("/"); // It comes first if it exists, and otherwise last.
        try {
            let matchCount = 0;
            for await (const part of readLines(
                "search",
                { text, data: withData.checked ? 1 : 0, known: knownPaths().join("\n") },
                signal,
            )) {
                if (part.exists) {
                    isTypedPathDue = false;
                    addTypedPath();
                }
                matchCount += part.found.length;
                for (const path of part.found) add(path, describe(path, part.matched[path], part.texts[path]));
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
            if (error.name === "AbortError") return;
            status.textContent = error.message;
        }
        if (isTypedPathDue && !signal.aborted) addTypedPath();
    }

    function hint(matchCount) {
        return matchCount || withData.checked ? "" : " (names only)";
    }

    function add(path, content) {
        if (opensFirstResult) return choose(path);
        const first = list.childElementCount === 0;
        list.append(
            element(
                "a",
                { role: "option", href: linkTo("tree", path), tabindex: -1, "data-path": path, "aria-selected": first },
                content,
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
        const isForBrowser = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey; // such as a new tab
        if (!row || isForBrowser) return;
        event.preventDefault();
        choose(row.dataset.path);
    }

    function choose(path) {
        opensFirstResult = false;
        dialog.close();
        goTo("tree", path);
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

/** Returns the content of a result. If the match is in the znode's data, `excerpt` is the text around it. */
function describe(path, matched, excerpt) {
    if (!excerpt) return highlighted(path, matched);
    return [path, element("div", { class: "soft" }, highlighted(excerpt, matched))];
}

/** Returns `path` with the last occurrence of `text` highlighted. */
function highlighted(path, text) {
    const start = path.lastIndexOf(text);
    const end = start + text.length;
    return [path.slice(0, start), element("mark", {}, path.slice(start, end)), path.slice(end)];
}
