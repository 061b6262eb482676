// The header bar, with the connection state, the user and the global keyboard shortcuts.

import { element } from "./dom.js";
import { handleKeys, openHelp } from "./help.js";
import { live } from "./live.js";
import { openLogin, setDefaultScheme } from "./login.js";
import { keepRecentOf } from "./recent.js";
import { openSearch } from "./search.js";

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
    live.addEventListener("outage", ({ detail: { text, isConsole } }) => {
        banner.textContent = `Not live (${text}). The data below may be out of date. Retrying automatically.`;
        if (isConsole) reason.textContent = "";
        banner.append(reason);
        banner.hidden = false;
        document.body.dataset.outage = isConsole ? "console" : "ensemble";
    });
    live.addEventListener("recovered", () => {
        banner.hidden = true;
        reason.textContent = "";
        delete document.body.dataset.outage;
    });
}

export function showTools({ user, login_scheme }) {
    setDefaultScheme(login_scheme);
    keepRecentOf(user);
    // A restart of the console ends all logins. Reload then, because the page shows the previous user's data.
    live.addEventListener("user", ({ detail: [currentUser] }) => currentUser !== user && location.reload());
    const login = document.getElementById("user-button");
    login.addEventListener("click", () => openLogin(user));
    if (user !== null) {
        login.setAttribute("aria-label", `Logged in as ${user}`);
        login.classList.add("user-known");
        login.append(element("span", {}, user));
    }
    document.getElementById("search-button").addEventListener("click", openSearch);
    document.getElementById("help-button").addEventListener("click", openHelp);
    handleKeys();
}
