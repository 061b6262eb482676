// The view "Members": the servers, who leads, and how they have done in the last minutes.

import { read } from "../api.js";
import { element } from "../dom.js";
import { live } from "../live.js";
import { reportProblem } from "../notices.js";
import { count, number, span } from "../words.js";
import { allow } from "./allow.js";
import { chart } from "./chart.js";
import { clientsCard } from "./clients.js";
import { watchesCard } from "./watches.js";

const ROLES = {
    leader: ["Leader", "badge-accent"],
    follower: ["Follower", ""],
    observer: ["Observer", ""],
    standalone: ["Standalone", ""],
    "read-only": ["Read-only", "badge-warn"],
    waiting: ["No leader", "badge-warn"],
    silent: ["Unreachable", "badge-bad"],
};
const CHARTS = [
    ["Requests", (one) => one.received_per_s, (value) => `${number(Math.round(value))}/s`],
    ["Read latency", (one) => one.read_ms, milliseconds],
    ["Write latency", (one) => one.write_ms, milliseconds],
];
const KEPT = 180; // samples, as many as the server keeps

export class MembersPage {
    constructor() {
        this.list = element("div");
        this.box = element("section", { class: "page members-page" }, this.list, clientsCard(), watchesCard());
        this.samples = [];
        live.addEventListener("members", ({ detail }) => this.add(detail));
    }

    async show() {
        this.draw();
        try {
            const { samples } = await read("members");
            this.samples = samples;
        } catch (error) {
            reportProblem(error);
        }
        this.draw();
    }

    add(sample) {
        if (this.samples.at(-1)?.time_ms === sample.time_ms) return;
        this.samples = [...this.samples.slice(1 - KEPT), sample];
        // It would pull the chart away from under the pointer.
        if (this.box.isConnected && !this.box.matches(":has(.chart:hover)")) this.draw();
    }

    draw() {
        const newest = live.members; // the history may end long ago
        if (!newest) {
            this.list.replaceChildren(
                element("p", { class: "empty", "aria-busy": true }, "Querying the servers …"),
            );
            return;
        }
        const most = CHARTS.map(([, value]) =>
            Math.max(0, ...this.samples.flatMap(({ servers }) => servers.map((one) => value(one) ?? 0))),
        );
        this.list.replaceChildren(
            element(
                "div",
                { class: "page-head" },
                element("h1", {}, "Members"),
                element("p", { class: "soft" }, headline(newest.servers)),
            ),
            partialViewHint(newest.servers),
            element(
                "div",
                { class: "members" },
                newest.servers.map((one) => this.card(one, newest.servers, most)),
            ),
        );
    }

    card(server, all, most) {
        const [role, look] = ROLES[server.mode] ?? [server.mode, ""];
        const head = element(
            "div",
            { class: "card-head" },
            element("h2", { class: "mono" }, server.server),
            element("span", { class: `badge ${look}` }, role),
        );
        if (server.mode === "silent")
            return element(
                "section",
                { class: "card member" },
                head,
                element("p", { class: "empty" }, "This server is not responding."),
                server.reason && element("p", { class: "hint" }, server.reason),
            );
        const points = (value) =>
            this.samples.map(({ time_ms, servers }) => {
                const then = servers.find((one) => one.server === server.server);
                return [time_ms, (then && value(then)) ?? null];
            });
        return element(
            "section",
            { class: "card member" },
            head,
            server.reason && element("p", { class: "hint" }, server.reason),
            element(
                "div",
                { class: "charts" },
                CHARTS.map(
                    ([label, value, format], at) =>
                        (at === 0 || server.tells_all) && chart(label, points(value), most[at], format),
                ),
            ),
            element(
                "dl",
                { class: "figures" },
                figures(server, all).map(([name, value]) =>
                    element(
                        "div",
                        { class: (name === "Version" || name === "Latency") && "wide-figure" },
                        element("dt", {}, name),
                        element("dd", {}, value),
                    ),
                ),
            ),
            !server.tells_all && allow("To see all metrics", "mntr", "this server"),
        );
    }
}

/** A follower or observer serves clients only while it has a leader, even if the console cannot see that one. */
function hasUnseenLeader(servers) {
    const modes = servers.map((one) => one.mode);
    return !modes.includes("leader") && (modes.includes("follower") || modes.includes("observer"));
}

function headline(servers) {
    const leader = servers.find((one) => one.mode === "leader");
    const silent = servers.filter((one) => one.mode === "silent").length;
    const parts = [count(servers.length, "server")];
    if (silent) parts.push(`${silent} unreachable`);
    if (leader) parts.push(`leader: ${leader.server}`);
    else if (hasUnseenLeader(servers)) parts.push("the leader is another member");
    else if (silent === servers.length) parts.push("leader unknown");
    else if (!servers.some((one) => one.mode === "standalone")) parts.push("no leader");
    return parts.join(" · ");
}

function partialViewHint(servers) {
    if (!hasUnseenLeader(servers) || servers.some((one) => one.mode === "silent")) return "";
    return element(
        "p",
        { class: "soft partial-view" },
        "The console knows the client addresses of only some members. To see all of them, run ",
        element("code", {}, "coord console --server"),
        " with every member's address.",
    );
}

function figures(server, all) {
    const told = (value) => (value === null ? "–" : number(value));
    const leader = all.find((one) => one.mode === "leader");
    const lag =
        leader && leader !== server && leader.epoch === server.epoch
            ? Math.max(0, leader.zxid - server.zxid)
            : null;
    const { avg, max } = server.latency_ms;
    const rows = [
        ["Connections", told(server.connections)],
        ["Sessions", told(server.sessions)],
        ["Watches", told(server.watches)],
        ["Znodes", told(server.znodes)],
        ["Queued", told(server.outstanding)],
        ["Lag", lag === null ? "–" : count(lag, "write")],
        ["Uptime", server.uptime_ms === null ? "–" : span(server.uptime_ms)],
        ["Version", server.version ?? "–"],
    ];
    if (server.tells_all) return rows;
    const latency = avg === null ? [] : [["Latency", `avg ${milliseconds(avg)}, max ${milliseconds(max)}`]];
    return [...latency, ...rows.filter(([, value]) => value !== "–")];
}

function milliseconds(value) {
    return `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
}
