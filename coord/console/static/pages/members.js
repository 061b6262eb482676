// The "Members" view: the servers, their roles, and their metrics for the last few minutes.

import { read } from "../api.js";
import { element } from "../dom.js";
import { live } from "../live.js";
import { reportError } from "../notices.js";
import { partialNote } from "../partial.js";
import { count, number, duration } from "../format.js";
import { whitelistHint } from "./whitelist_hint.js";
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
    ["Requests", (server) => server.received_per_s, (value) => `${number(Math.round(value))}/s`],
    ["Read latency", (server) => server.read_ms, milliseconds],
    ["Write latency", (server) => server.write_ms, milliseconds],
];
const SAMPLES_KEPT = 180; // as many as the console's server keeps

export class MembersPage {
    constructor() {
        this.list = element("div");
        this.container = element("section", { class: "page members-page" }, this.list, clientsCard(), watchesCard());
        this.samples = [];
        live.addEventListener("members", ({ detail }) => this.add(detail));
    }

    async show() {
        this.draw();
        try {
            const { samples } = await read("members");
            this.samples = samples;
        } catch (error) {
            reportError(error);
        }
        this.draw();
    }

    add(sample) {
        if (this.samples.at(-1)?.time_ms === sample.time_ms) return;
        this.samples = [...this.samples.slice(1 - SAMPLES_KEPT), sample];
        // Redrawing would replace the chart under the pointer.
        if (this.container.isConnected && !this.container.matches(":has(.chart:hover)")) this.draw();
    }

    draw() {
        const newest = live.members; // the newest sample in the history may be old
        if (!newest) {
            this.list.replaceChildren(
                element("p", { class: "empty", "aria-busy": true }, "Querying the servers …"),
            );
            return;
        }
        const maxima = CHARTS.map(([, value]) =>
            Math.max(0, ...this.samples.flatMap(({ servers }) => servers.map((server) => value(server) ?? 0))),
        );
        this.list.replaceChildren(
            element(
                "div",
                { class: "page-head" },
                element("h1", {}, "Members"),
                element("p", { class: "soft" }, headline(newest.servers)),
            ),
            newest.warning ? partialNote(newest.warning) : "",
            partialViewHint(newest.servers),
            element(
                "div",
                { class: "members" },
                newest.servers.map((server) => this.card(server, newest.servers, maxima)),
            ),
        );
    }

    card(server, all, maxima) {
        const [role, badgeClass] = ROLES[server.mode] ?? [server.mode, ""];
        const head = element(
            "div",
            { class: "card-head" },
            element("h2", { class: "mono" }, server.server),
            isUnhealthy(server)
                ? element("span", { class: "badge badge-bad" }, `${role}, unhealthy`)
                : element("span", { class: `badge ${badgeClass}` }, role),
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
                const sampled = servers.find((other) => other.server === server.server);
                return [time_ms, (sampled && value(sampled)) ?? null];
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
                    ([label, value, format], index) =>
                        (index === 0 || server.tells_all) && chart(label, points(value), maxima[index], format),
                ),
            ),
            element(
                "dl",
                { class: "figures" },
                metrics(server, all).map(([name, value]) =>
                    element(
                        "div",
                        { class: (name === "Version" || name === "Latency") && "wide-figure" },
                        element("dt", {}, name),
                        element("dd", {}, value),
                    ),
                ),
            ),
            !server.tells_all && whitelistHint("To see all metrics", "mntr", "this server"),
        );
    }
}

/** Whether the server accepts clients although it reports a problem, such as a hung disk. */
function isUnhealthy(server) {
    return Boolean(server.reason) && server.mode !== "silent" && server.mode !== "waiting";
}

/** A follower or observer serves clients only while it has a leader, even if the console cannot see that one. */
function hasUnseenLeader(servers) {
    const modes = servers.map((server) => server.mode);
    return !modes.includes("leader") && (modes.includes("follower") || modes.includes("observer"));
}

function headline(servers) {
    const leader = servers.find((server) => server.mode === "leader");
    const unreachable = servers.filter((server) => server.mode === "silent").length;
    const parts = [count(servers.length, "server")];
    if (unreachable) parts.push(`${unreachable} unreachable`);
    const unhealthy = servers.filter(isUnhealthy).length;
    if (unhealthy) parts.push(`${unhealthy} unhealthy`);
    if (leader) parts.push(`leader: ${leader.server}`);
    else if (hasUnseenLeader(servers)) parts.push("the leader is another member");
    else if (unreachable === servers.length) parts.push("leader unknown");
    else if (!servers.some((server) => server.mode === "standalone")) parts.push("no leader");
    return parts.join(" · ");
}

function partialViewHint(servers) {
    if (!hasUnseenLeader(servers) || servers.some((server) => server.mode === "silent")) return "";
    return element(
        "p",
        { class: "soft partial-view" },
        "The console knows the client addresses of only some members. To see all of them, run ",
        element("code", {}, "coord console --server"),
        " with every member's address.",
    );
}

function metrics(server, all) {
    const formatCount = (value) => (value === null ? "–" : number(value));
    const leader = all.find((other) => other.mode === "leader");
    const lag =
        leader && leader !== server && leader.epoch === server.epoch
            ? Math.max(0, Number(leader.zxid - server.zxid))
            : null;
    const { avg, max } = server.latency_ms;
    const rows = [
        ["Connections", formatCount(server.connections)],
        ["Sessions", formatCount(server.sessions)],
        ["Watches", formatCount(server.watches)],
        ["Znodes", formatCount(server.znodes)],
        ["Queued", formatCount(server.outstanding)],
        ["Lag", lag === null ? "–" : count(lag, "write")],
        ["Uptime", server.uptime_ms === null ? "–" : duration(server.uptime_ms)],
        ["Version", server.version ?? "–"],
    ];
    if (server.tells_all) return rows;
    const latency = avg === null ? [] : [["Latency", `avg ${milliseconds(avg)}, max ${milliseconds(max)}`]];
    return [...latency, ...rows.filter(([, value]) => value !== "–")];
}

function milliseconds(value) {
    return `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
}
