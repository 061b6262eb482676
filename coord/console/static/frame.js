// The header bar, with the connection state, the user and the global keyboard shortcuts.

import { read } from "./api.js";
import { followLogin } from "./current_login.js";
import { openDialog } from "./dialog.js";
import { button, element } from "./dom.js";
import { clearOnLoginChange } from "./former_login.js";
import { handleKeys, openHelp } from "./help.js";
import { live } from "./live.js";
import { openLogin, requiredLoginButton, setDefaultScheme } from "./login.js";
import { keepRecentOf } from "./recent.js";
import { openSearch } from "./search.js";

const READ_ONLY_HINT = "This console is read-only. To change znodes, run coord console with --writable.";

/** Shows the connection state. `info` is the response of /api/console. */
export function showConnection(info) {
    const indicator = document.getElementById("connection");
    live.addEventListener("state", ({ detail: { kind, text } }) => {
        indicator.dataset.kind = kind;
        const [first, ...others] = info.hosts.split(",");
        const label = kind !== "good" ? text : others.length ? `${first} and ${others.length} more` : first;
        indicator.title = `${info.hosts}: ${text}`;
        indicator.replaceChildren(element("span", {}, label));
    });
}

/** Shows a banner and dims the views during an outage. */
export function showOutages() {
    const banner = document.getElementById("outage");
    const reason = element("span", {});
    live.addEventListener("reason", ({ detail: [text] }) => {
        reason.textContent = text && ` No connection to ${text}.`;
    });
    live.addEventListener("outage", ({ detail: { text, isConsole, needsLogin } }) => {
        banner.textContent = `Not live (${text}). The data below may be out of date. `;
        if (isConsole) reason.textContent = "";
        banner.append(...(needsLogin ? [requiredLoginButton()] : ["Retrying automatically.", reason]));
        banner.hidden = false;
        document.body.dataset.outage = isConsole ? "console" : "ensemble";
    });
    live.addEventListener("recovered", () => {
        banner.hidden = true;
        reason.textContent = "";
        delete document.body.dataset.outage;
    });
}

export function showTools(info) {
    const { user, login_scheme, writable } = info;
    setDefaultScheme(login_scheme);
    keepRecentOf(user);
    followLogin(info);
    clearOnLoginChange(info);
    showReadOnly(writable);
    const login = document.getElementById("user-button");
    login.addEventListener("click", () => openLogin(user));
    if (user !== null) {
        login.setAttribute("aria-label", `Logged in as ${user}`);
        login.classList.add("user-known");
        login.append(element("span", {}, user));
    }
    document.getElementById("search-button").addEventListener("click", openSearch);
    document.getElementById("help-button").addEventListener("click", () => openHelp(writable));
    handleKeys(writable);
}

function showReadOnly(writable) {
    // The console may have been restarted with or without --writable.
    const reloadIfChanged = (info) => info.writable !== writable && location.reload();
    live.addEventListener("recovered", () => read("console").then(reloadIfChanged, () => {}));
    if (writable) return;
    const explain = () => openDialog("Read-only console", element("p", {}, READ_ONLY_HINT));
    const label = button("Read-only", { class: "badge read-only", title: READ_ONLY_HINT, onclick: explain });
    label.append(element("span", { class: "read-only-flag" }, " without --writable"));
    document.getElementById("connection").before(label);
}
