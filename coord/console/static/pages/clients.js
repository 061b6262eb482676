// The card with the connected clients. It asks only when it is told to, as the card with the watches does.

import { read } from "../api.js";
import { button, element } from "../dom.js";
import { allow } from "./allow.js";
import { number, snapshotNote, timeAgo } from "../words.js";

const SHOWN = 100;
const COLUMNS = ["Client", "Session", "Connected", "Requests", "Latency", "Server"];

export function clientsCard() {
    const rows = element("div");
    const find = element("input", {
        type: "search",
        placeholder: "Address or session",
        "aria-label": "Filter the clients",
        spellcheck: "false",
        hidden: true,
        oninput: () => rows.replaceChildren(...table(found, find.value)),
    });
    let found = null;
    const ask = button("List", {
        onclick: async () => {
            ask.disabled = true;
            try {
                found = { ...(await read("connections")), time: Date.now() };
                find.hidden = found.clients.length === 0;
                rows.replaceChildren(...table(found, find.value));
            } catch (error) {
                rows.replaceChildren(element("p", { class: "hint" }, error.message));
            }
            ask.disabled = false;
        },
    });
    return element(
        "section",
        { class: "card clients" },
        element(
            "div",
            { class: "card-head" },
            element("h2", {}, "Connected clients"),
            element("div", { class: "card-tools filters" }, find, ask),
        ),
        rows,
    );
}

function table({ clients, total, untold, time }, text) {
    const wanted = text.trim().toLowerCase();
    const matching = clients.filter((one) => `${one.address} ${one.session}`.toLowerCase().includes(wanted));
    const head = element(
        "tr",
        {},
        COLUMNS.map((name) => element("th", { scope: "col" }, name)),
    );
    const rest = matching.length - SHOWN + (wanted ? 0 : total - clients.length);
    return [
        matching.length > 0 &&
            element(
                "div",
                { class: "wide-table" },
                element(
                    "table",
                    {},
                    element("thead", {}, head),
                    element("tbody", {}, matching.slice(0, SHOWN).map(row)),
                ),
            ),
        matching.length === 0 &&
            untold.length === 0 &&
            element(
                "p",
                { class: "hint" },
                total ? "No client matches the filter." : "No clients are connected.",
            ),
        rest > 0 && element("p", { class: "hint" }, `and ${number(rest)} more with fewer requests`),
        untold.length > 0 && allow("To list all clients", "cons", untold.join(", ")),
        snapshotNote(time),
    ].filter(Boolean);
}

function row({ address, session, since_ms, requests, waiting, mean_ms, max_ms, server }) {
    return element(
        "tr",
        {},
        element("td", { class: "mono" }, address),
        element("td", { class: "mono" }, session),
        element("td", {}, timeAgo(since_ms)),
        element("td", {}, number(requests), waiting > 0 && ` (${number(waiting)} queued)`),
        element("td", {}, `avg ${mean_ms} ms, max ${max_ms} ms`),
        element("td", { class: "mono" }, server),
    );
}
