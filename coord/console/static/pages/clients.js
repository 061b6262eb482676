// The card that lists the connected clients. Like the watches card, it queries the servers only on request.

import { read } from "../api.js";
import { button, element } from "../dom.js";
import { partialNote } from "../partial.js";
import { missingServerNotes } from "./whitelist_hint.js";
import { number, snapshotNote, timeAgo } from "../format.js";

const ROWS_MAX = 100;
const COLUMNS = ["Client", "Session", "Connected", "Requests/s", "Total requests", "Latency", "Server"];

export function clientsCard() {
    const rows = element("div");
    const filterInput = element("input", {
        type: "search",
        placeholder: "Address or session",
        "aria-label": "Filter the clients",
        spellcheck: "false",
        hidden: true,
        oninput: () => rows.replaceChildren(...table(result, filterInput.value)),
    });
    let result = null;
    const listButton = button("List", {
        onclick: async () => {
            listButton.disabled = true;
            try {
                result = { ...(await read("connections")), time: Date.now() };
                filterInput.hidden = result.clients.length === 0;
                rows.replaceChildren(...table(result, filterInput.value));
            } catch (error) {
                rows.replaceChildren(element("p", { class: "hint" }, error.message));
            }
            listButton.disabled = false;
        },
    });
    return element(
        "section",
        { class: "card clients" },
        element(
            "div",
            { class: "card-head" },
            element("h2", {}, "Connected clients"),
            element("div", { class: "card-tools filters" }, filterInput, listButton),
        ),
        rows,
    );
}

function table(result, text) {
    const { clients, total, time } = result;
    const notes = missingServerNotes("clients", "cons", result);
    const filter = text.trim().toLowerCase();
    const matching = clients.filter((client) => `${client.address} ${client.session}`.toLowerCase().includes(filter));
    const head = element(
        "tr",
        {},
        COLUMNS.map((name) => element("th", { scope: "col" }, name)),
    );
    const remaining = matching.length - ROWS_MAX + (filter ? 0 : total - clients.length);
    return [
        matching.length > 0 &&
            element(
                "div",
                { class: "wide-table" },
                element(
                    "table",
                    {},
                    element("thead", {}, head),
                    element("tbody", {}, matching.slice(0, ROWS_MAX).map(row)),
                ),
            ),
        matching.length === 0 &&
            notes.length === 0 &&
            element(
                "p",
                { class: "hint" },
                total ? "No client matches the filter." : "No clients are connected.",
            ),
        remaining > 0 && element("p", { class: "hint" }, `and ${number(remaining)} more with a lower load`),
        filter &&
            total > clients.length &&
            partialNote(
                `The filter covers only the ${number(clients.length)} of ${number(total)} clients with the highest load.`,
            ),
        ...notes,
        snapshotNote(time),
    ].filter(Boolean);
}

function row({ address, session, since_ms, requests_per_s, requests, waiting, mean_ms, max_ms, server }) {
    return element(
        "tr",
        {},
        element("td", { class: "mono" }, address),
        element("td", { class: "mono" }, session),
        element("td", {}, timeAgo(since_ms)),
        element("td", {}, requests_per_s === null ? "–" : number(Math.round(requests_per_s))),
        element("td", {}, number(requests), waiting > 0 && ` (${number(waiting)} queued)`),
        element("td", {}, `avg ${mean_ms} ms, max ${max_ms} ms`),
        element("td", { class: "mono" }, server),
    );
}
