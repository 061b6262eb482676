// Dialogs with a title, content and buttons. Escape, a click outside and the browser's Back button close a dialog. If
// the user has filled in a large form, the dialog first asks for confirmation.

import { button, element } from "./dom.js";
import { icon } from "./icons.js";
import { showModal } from "./modal.js";
import { number } from "./format.js";

const CONNECTION_ERRORS = ["unreachable", "connection_lost"]; // after these, the outcome of a request is unknown
export const NOT_UNDONE = "Changes that were already made have not been undone.";
/** For each long action that is changing znodes, the promise of the text that describes its failure, or of "". */
export const runningWrites = new Set();

/**
 * Opens a dialog. `action` describes its main button: {text, kind, isLong, isRead, run}. `run` may return a function, which
 * is called after the dialog has closed and can therefore navigate. If `run` throws, the dialog stays open and shows
 * the error. With `isLong`, `run` receives (onProgress, signal): `onProgress` displays {doing, done, total}, and
 * `signal` is aborted if the user clicks Stop.
 *
 * After an error or Stop, `action.onFailure(progress, isFinal)` returns sentences on what was done and how to
 * finish, or null. `progress` is the last report, or {}. Unless `isFinal` is true, the server may have got further.
 */
export function openDialog(title, content, action = null) {
    const errorText = element("p", { class: "form-error", role: "alert", hidden: true });
    const bar = element("progress", { "aria-label": "Progress" });
    const progressText = element("span", { class: "soft", role: "status" });
    const progress = element("div", { class: "progress", hidden: true }, bar, progressText);
    const submitButton =
        action &&
        element("button", { type: "submit", class: `button button-${action.kind ?? "main"}` }, action.text);
    const cancel = button("Cancel", { onclick: () => (running ? running.abort() : requestClose()) });
    const form = element(
        "form",
        { onsubmit: onSubmit, novalidate: true },
        element(
            "div",
            { class: "dialog-head" },
            element("h2", {}, title),
            button("", { class: "icon-button", "aria-label": "Close", onclick: requestClose }, icon("close")),
        ),
        element("div", { class: "dialog-body" }, content, progress, errorText),
        action && element("div", { class: "dialog-foot" }, cancel, submitButton),
    );
    const dialog = element(
        "dialog",
        {
            "aria-label": title,
            onkeydown: onKeyDown,
            oninput: () => (hasInput = true),
        },
        form,
    );
    let hasInput = false;
    let lastProgress = {};
    let running = null; // the AbortController of the long action in progress

    function requestClose() {
        if (running) return;
        const needsConfirmation = hasInput && form.querySelector("textarea, fieldset"); // not for the login form
        if (!needsConfirmation || confirm("Discard your input?")) dialog.close();
    }

    async function onSubmit(event) {
        event.preventDefault();
        if (!action || submitButton.hasAttribute("aria-disabled")) return;
        submitButton.setAttribute("aria-disabled", true); // `disabled` would remove the focus
        errorText.hidden = true;
        lastProgress = {};
        if (action.isLong) beginLongAction();
        const outcome = runAction();
        if (action.isLong && !action.isRead) runningWrites.add(outcome);
        await outcome;
        runningWrites.delete(outcome);
        endLongAction();
        submitButton.removeAttribute("aria-disabled");
    }

    async function runAction() {
        try {
            const next = await action.run(showProgress, running?.signal);
            dialog.close();
            next?.();
            return "";
        } catch (error) {
            errorText.hidden = false;
            errorText.textContent = describeFailure(error);
            return errorText.textContent;
        }
    }

    function describeFailure(error) {
        const isStopped = error.name === "AbortError";
        const isFinal = !isStopped && !CONNECTION_ERRORS.includes(error.kind);
        const onFailure = action.onFailure ?? (() => action.isLong && !isFinal && NOT_UNDONE);
        const reason = isStopped ? "Stopped." : messageWithPath(error);
        return [reason, onFailure(lastProgress, isFinal)].flat().filter(Boolean).join(" ");
    }

    /** A long action can fail at any znode of a subtree, so its error names a znode that the user has not entered. */
    function messageWithPath({ message, details }) {
        const path = action.isLong && details?.path;
        const isEntered = [...form.querySelectorAll("input")].some(({ value }) => value === path);
        return path && !isEntered && !message.includes(path) ? `${path}: ${message}` : message;
    }

    /** Ctrl-S and Ctrl-Enter submit the dialog, as they save elsewhere. A destructive action requires its button. */
    function onKeyDown(event) {
        const isSaving = (event.ctrlKey || event.metaKey) && ["s", "Enter"].includes(event.key);
        if (!isSaving) return;
        event.preventDefault();
        if (submitButton && !submitButton.classList.contains("button-bad")) form.requestSubmit();
    }

    function beginLongAction() {
        running = new AbortController();
        addEventListener("beforeunload", warnBeforeUnload); // leaving the page would abort the action
        cancel.textContent = "Stop";
    }

    function endLongAction() {
        running = null;
        removeEventListener("beforeunload", warnBeforeUnload);
        cancel.textContent = "Cancel";
        progress.hidden = true;
    }

    function warnBeforeUnload(event) {
        event.preventDefault();
    }

    function showProgress(report) {
        const { doing, done, total } = report;
        lastProgress = report;
        progress.hidden = false;
        if (total) Object.assign(bar, { max: total, value: done });
        else bar.removeAttribute("value");
        const counts = total ? `: ${number(done)} of ${number(total)}` : done ? `: ${number(done)}` : " …";
        progressText.textContent = doing.charAt(0).toUpperCase() + doing.slice(1) + counts;
    }

    showModal(dialog, requestClose);
    (form.querySelector("[autofocus]") ?? submitButton)?.focus();
    return dialog;
}

/** Changes the main button of an open dialog, whose action now does something else. */
export function relabelAction(dialog, text, kind = "main") {
    Object.assign(dialog.querySelector("[type=submit]"), { textContent: text, className: `button button-${kind}` });
}

/** Returns a form field with its label above it. */
export function field(name, input, hint = null) {
    return element(
        "label",
        { class: "field" },
        element("span", {}, name),
        input,
        hint && element("small", {}, hint),
    );
}

export function checkbox(name, input) {
    input.type = "checkbox";
    return element("label", { class: "check" }, input, name);
}
