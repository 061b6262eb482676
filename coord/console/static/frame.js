// The bar at the top: the state of the connection, the user, and the keys that work everywhere.

import { read } from "./api.js";
import { element } from "./dom.js";
import { handleKeys, openHelp } from "./help.js";
import { live } from "./live.js";
import { openLogin } from "./login.js";
import { openSearch } from "./search.js";

/** `facts`: what the server says of itself, see `Console.describe`. */
export function showConnection(facts) {
    const box = document.getElementById("connection");
    live.addEventListener("state", ({ detail: { kind, text } }) => {
        box.dataset.kind = kind;
        const [first, ...others] = facts.hosts.split(",");
        const shown = kind !== "good" ? text : others.length ? `${first} and ${others.length} more` : first;
        box.title = `${facts.hosts}: ${text}`;
        box.replaceChildren(element("span", {}, shown));
    });
}

/** Shows a banner and dims the views during an outage. */
export function showOutages() {
    const banner = document.getElementById("outage");
    live.addEventListener("outage", ({ detail: { text, isConsole } }) => {
        banner.textContent = `Not live (${text}). The data below may be out of date. Retrying automatically.`;
        banner.hidden = false;
        document.body.dataset.outage = isConsole ? "console" : "ensemble";
    });
    live.addEventListener("recovered", () => {
        banner.hidden = true;
        delete document.body.dataset.outage;
    });
}

/** Shows the tab for Kafka to those who have it. */
export async function showKafka() {
    const { clusters } = await read("clusters");
    document.querySelector('[data-view="kafka"]').hidden = clusters.length === 0;
}

export function showTools({ user }) {
    // A login ends when the console is restarted. Then the page shows what is not this user's any more.
    live.addEventListener("user", ({ detail: [now] }) => now !== user && location.reload());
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
