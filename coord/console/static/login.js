// Logging in and out as a ZooKeeper user. The server keeps the password in memory, the browser only a cookie.

import { send } from "./api.js";
import { openDialog, field } from "./dialog.js";
import { element } from "./dom.js";

/** `user` is the name of who is logged in, or null. */
export function openLogin(user) {
    if (user !== null) {
        openDialog("Logged in", element("p", {}, "You are logged in as ", element("strong", {}, user), "."), {
            text: "Log out",
            run: () => send("POST", "logout", {}).then(again),
        });
        return;
    }
    const name = element("input", {
        autocomplete: "username",
        autofocus: true,
        autocapitalize: "off",
        spellcheck: "false",
    });
    const password = element("input", { type: "password", autocomplete: "current-password" });
    const hint =
        "A wrong password is not rejected. It only leaves you without access to this user's znodes.";
    openDialog(
        "Log in as a ZooKeeper user",
        [field("User", name), field("Password", password), element("p", { class: "soft" }, hint)],
        {
            text: "Log in",
            run: () => send("POST", "login", { user: name.value, password: password.value }).then(again),
        },
    );
}

/** All that is shown may look different to another user. */
function again() {
    location.reload();
}
