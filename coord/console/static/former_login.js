// Clears a window as soon as the browser's login changes, and then reloads it.
//
// A reload would lose unsaved edits and stop a running write. A window with either shows them instead of its views.

import { readUnbound } from "./api.js";
import { currentLogin, loginChanges } from "./current_login.js";
import { field, runningWrites } from "./dialog.js";
import { button, element } from "./dom.js";
import { openLogin } from "./login.js";
import { forgetRecent } from "./recent.js";
import { allDrafts } from "./znode/drafts.js";

/** `formerUser` is the user that the window's views belong to, or null. */
export function clearOnLoginChange(formerUser) {
    const status = element("p", { role: "status" });
    const edits = element("div");
    let changeCount = 0;
    loginChanges.addEventListener("change", async () => {
        const login = currentLogin();
        const isFirst = ++changeCount === 1;
        status.textContent = login.user === null ? "You are not logged in." : `You are logged in as ${login.user}.`;
        edits.replaceChildren();
        if (isFirst) replaceViews(status, edits);
        // Without a server to ask, only the user who has been at the window until now gets the edits back.
        const isAuthor = formerUser === null || formerUser === login.user || Boolean(isFirst && login.isUrlGone);
        const parts = await Promise.all(allDrafts().map(([path, { text }]) => unsavedEdit(path, text, isAuthor)));
        if (login === currentLogin()) edits.replaceChildren(...parts);
    });
}

function replaceViews(status, edits) {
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
    if (writes.length === 0 && allDrafts().length === 0) location.reload();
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
    const hint = "Copy this text before you reload.";
    return field(`Unsaved edit of ${path}`, element("textarea", { readonly: true, rows: 10 }, text), hint);
}
