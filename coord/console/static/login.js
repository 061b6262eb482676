// Logging in and out as a ZooKeeper user. The server keeps the password in memory, the browser only a cookie.

import { postUnbound } from "./api.js";
import { announceLogin } from "./current_login.js";
import { openDialog, field } from "./dialog.js";
import { button, element } from "./dom.js";

const HINTS = {
    digest: "A wrong password is not rejected. It only leaves you without access to this user's znodes.",
    sasl: "The server checks the password when you log in.",
};
let defaultScheme = "digest";

/** Sets the scheme that the dialog preselects. */
export function setDefaultScheme(scheme) {
    defaultScheme = scheme;
}

/** Returns a button for a server that refuses the session. Such a server usually requires SASL. */
export function requiredLoginButton() {
    setDefaultScheme("sasl");
    return button("Log in", { onclick: () => openLogin(null) });
}

/** Opens the login or logout dialog. `user` is the name of the logged-in user, or null. */
export function openLogin(user) {
    if (user !== null) {
        openDialog("Logged in", element("p", {}, "You are logged in as ", element("strong", {}, user), "."), {
            text: "Log out",
            run: () => postUnbound("logout", {}).then(announceLogin),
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
    const hint = element("p", { class: "soft" }, HINTS[defaultScheme]);
    const scheme = element(
        "select",
        { onchange: () => (hint.textContent = HINTS[scheme.value]) },
        Object.keys(HINTS).map((value) => element("option", { value, selected: value === defaultScheme }, value)),
    );
    openDialog(
        "Log in as a ZooKeeper user",
        [field("User", name), field("Password", password), field("Scheme", scheme), hint],
        {
            text: "Log in",
            run: () =>
                postUnbound("login", { user: name.value, password: password.value, scheme: scheme.value }).then(announceLogin),
        },
    );
}
