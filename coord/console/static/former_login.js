// Clears a window as soon as the browser's login changes, and then reloads it.
//
// A reload would lose unsaved text and stop a running write. A window with either shows them instead of its views.

import { readUnbound } from "./api.js";
import { currentLogin, loginChanges } from "./current_login.js";
import { field, runningWrites } from "./dialog.js";
import { button, element } from "./dom.js";
import { openLogin } from "./login.js";
import { forgetRecent } from "./recent.js";
import { allDrafts } from "./znode/drafts.js";

/** `former` is the login that the window's views belong to. */
export function clearOnLoginChange(former) {
    const status = element("p", { role: "status" });
    const edits = element("div");
    let changeCount = 0;
    let inputs = [];
    loginChanges.addEventListener("change", async () => {
        const login = currentLogin();
        const isFirst = ++changeCount === 1;
        status.textContent = login.user === null ? "You are not logged in." : `You are logged in as ${login.user}.`;
        edits.replaceChildren();
        if (isFirst) {
            inputs = dialogInputs();
            replaceViews(status, edits, inputs.length > 0);
        }
        const isSameUser = former.user === login.user && former.scheme === login.scheme;
        // Without a server to ask, only the user who has been at the window until now gets the edits back.
        const isAuthor = former.user === null || isSameUser || Boolean(isFirst && login.isUrlGone);
        const parts = await Promise.all(allDrafts().map(([path, { text }]) => unsavedEdit(path, text, isAuthor)));
        if (login === currentLogin()) edits.replaceChildren(...parts, ...unsavedInputs(inputs, isAuthor));
    });
}

/** Returns the label and the text of each filled field, if the open dialog is one for writing data. */
function dialogInputs() {
    const dialog = document.querySelector("dialog[open]:has(textarea)");
    const fields = [...(dialog?.querySelectorAll(".field > :is(input, textarea)") ?? [])];
    const labelOf = (input) => `${dialog.getAttribute("aria-label")}: ${input.previousElementSibling.textContent}`;
    return fields.filter(({ value }) => value).map((input) => [labelOf(input), input.value]);
}

function replaceViews(status, edits, hasInputs) {
    const writes = [...runningWrites].map(writeStatus);
    const notices = document.getElementById("notices");
    notices.replaceChildren();
    forgetRecent();
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
    // The shortcuts and routes belong to the views.
    for (const type of ["keydown", "hashchange"])
        addEventListener(type, (event) => event.stopImmediatePropagation(), true);
    const actions = element(
        "p",
        {},
        button("Log in", { onclick: () => openLogin(null) }),
        " ",
        button("Reload", { onclick: () => location.reload() }),
    );
    const title = element("h1", {}, "The login has changed");
    document.title = "coord";
    document.body.replaceChildren(element("main", { class: "former-login" }, title, status, writes, edits, actions));
    document.body.append(notices); // for the notes of a write that finishes
    if (hasInputs) addEventListener("beforeunload", (event) => event.preventDefault());
    else if (writes.length === 0 && allDrafts().length === 0) location.reload();
}

/** `write` is one of `runningWrites`. */
function writeStatus(write) {
    const status = element("p", { role: "status" }, "A change is still running. Reloading this window would stop it.");
    write.then((failure) => {
        const advice = "To continue, reload as the same user, and open the same dialog again.";
        status.textContent = failure ? `The change did not finish. ${failure} ${advice}` : "The change has finished.";
    });
    return status;
}

/** An edit contains the znode's data, so it is shown only to a user who may read that. */
async function unsavedEdit(path, text, isAuthor) {
    const mayRead = await readUnbound("znode", { path }).then(
        ({ stat }) => stat !== null,
        () => isAuthor,
    );
    if (!mayRead) return element("p", {}, "An unsaved edit is hidden. To see it, log in as a user who may read its znode.");
    return textToCopy(`Unsaved edit of ${path}`, text);
}

/** No ACL protects the input of a dialog yet, so it is shown only to its author. */
function unsavedInputs(inputs, isAuthor) {
    if (isAuthor || inputs.length === 0) return inputs.map(([label, text]) => textToCopy(label, text));
    return [element("p", {}, "Your input in a dialog is hidden. To see it, log in as the user who entered it.")];
}

function textToCopy(label, text) {
    const rows = text.includes("\n") ? 10 : 2;
    return field(label, element("textarea", { readonly: true, rows }, text), "Copy this text before you reload.");
}
