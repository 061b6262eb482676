// Dialogs: a title, something to fill in or to read, and buttons. Escape, a click beside it and the browser's Back
// close it, but not unasked when something was filled in.

import { button, element } from "./dom.js";
import { icon } from "./icons.js";
import { show } from "./modal.js";
import { number } from "./words.js";

/**
 * Opens a dialog. `action` is its main button: {text, kind, run}. `run` may return a function, which is called when
 * the dialog is closed, and so may lead elsewhere. It may fail: the dialog then stays open and shows why. With
 * `isLong`, it gets (tell, signal): `tell` shows the progress {doing, done, total}, and `signal` is aborted if the
 * user stops it.
 */
export function openDialog(title, content, action = null) {
    const trouble = element("p", { class: "trouble", role: "alert", hidden: true });
    const bar = element("progress", { "aria-label": "Progress" });
    const state = element("span", { class: "soft", role: "status" });
    const progress = element("div", { class: "progress", hidden: true }, bar, state);
    const done =
        action &&
        element("button", { type: "submit", class: `button button-${action.kind ?? "main"}` }, action.text);
    const cancel = button("Cancel", { onclick: () => (running ? running.abort() : leave()) });
    const form = element(
        "form",
        { onsubmit: submitted, novalidate: true },
        element(
            "div",
            { class: "dialog-head" },
            element("h2", {}, title),
            button("", { class: "icon-button", "aria-label": "Close", onclick: leave }, icon("close")),
        ),
        element("div", { class: "dialog-body" }, content, progress, trouble),
        action && element("div", { class: "dialog-foot" }, cancel, done),
    );
    const dialog = element(
        "dialog",
        {
            "aria-label": title,
            onkeydown: keyPressed,
            oninput: () => (isFilledIn = true),
        },
        form,
    );
    let isFilledIn = false;
    let running = null; // ends what is long

    function leave() {
        if (running) return;
        const isMuch = isFilledIn && form.querySelector("textarea, fieldset"); // not a name and a password
        if (!isMuch || confirm("Discard your input?")) dialog.close();
    }

    async function submitted(event) {
        event.preventDefault();
        if (!action || done.hasAttribute("aria-disabled")) return;
        done.setAttribute("aria-disabled", true); // and not `disabled`, which would cost it the focus
        trouble.hidden = true;
        if (action.isLong) begin();
        try {
            const next = await action.run(tell, running?.signal);
            dialog.close();
            next?.();
        } catch (error) {
            trouble.hidden = false;
            trouble.textContent =
                error.name === "AbortError" ? "Stopped. Changes that were already made have not been undone." : error.message;
        }
        end();
        done.removeAttribute("aria-disabled");
    }

    /** The keys that save elsewhere. What deletes needs its button. */
    function keyPressed(event) {
        const isSaving = (event.ctrlKey || event.metaKey) && ["s", "Enter"].includes(event.key);
        if (!isSaving) return;
        event.preventDefault();
        if (action && action.kind !== "bad") form.requestSubmit();
    }

    function begin() {
        running = new AbortController();
        addEventListener("beforeunload", warn); // it would stop halfway
        cancel.textContent = "Stop";
    }

    function end() {
        running = null;
        removeEventListener("beforeunload", warn);
        cancel.textContent = "Cancel";
        progress.hidden = true;
    }

    function warn(event) {
        event.preventDefault();
    }

    function tell({ doing, done, total }) {
        progress.hidden = false;
        if (total) Object.assign(bar, { max: total, value: done });
        else bar.removeAttribute("value");
        const far = total ? `: ${number(done)} of ${number(total)}` : done ? `: ${number(done)}` : " …";
        state.textContent = doing.charAt(0).toUpperCase() + doing.slice(1) + far;
    }

    show(dialog, leave);
    (form.querySelector("[autofocus]") ?? done)?.focus();
    return dialog;
}

/** A field with its name above it. */
export function field(name, input, hint = null) {
    return element(
        "label",
        { class: "field" },
        element("span", {}, name),
        input,
        hint && element("small", {}, hint),
    );
}

export function check(name, input) {
    input.type = "checkbox";
    return element("label", { class: "check" }, input, name);
}
