// The view "Kafka": brokers, the controller, and topics with the leaders of their partitions.

import { read } from "../api.js";
import { element } from "../dom.js";
import { count, number } from "../words.js";
import { Poller } from "./poller.js";

const TOPICS_SHOWN = 200;

export class KafkaPage {
    constructor() {
        this.box = element("section", { class: "page" });
        this.list = element("div");
        this.poller = new Poller(this.box, () => this.refresh());
        this.box.append(this.poller.warning, this.list);
        this.open = new Set(); // names of the opened topics
    }

    show() {
        this.drawn = null;
        this.list.replaceChildren(
            element("p", { class: "empty", "aria-busy": true }, "Looking for brokers …"),
        );
        return this.poller.start();
    }

    hide() {
        this.poller.stop();
    }

    async refresh() {
        const { clusters } = await read("clusters");
        const found = await Promise.all(clusters.map((chroot) => read("cluster", { chroot })));
        const text = JSON.stringify(found);
        if (text === this.drawn) return; // what is selected stays selected
        this.drawn = text;
        this.list.replaceChildren(
            ...(found.length ? found.flatMap((one) => this.cluster(one)) : [nothing()]),
        );
    }

    cluster({ chroot, brokers, controller, topics }) {
        const partitions = topics.flatMap((topic) => topic.partitions);
        const leaderless = partitions.filter(isLeaderless).length;
        const lagging = partitions.filter(isLagging).length;
        const summary = [
            count(brokers.length, "broker"),
            count(topics.length, "topic"),
            count(partitions.length, "partition"),
        ];
        return [
            element(
                "div",
                { class: "page-head" },
                element("h1", {}, chroot ? `Kafka in ${chroot}` : "Kafka"),
                element("p", { class: "soft" }, summary.join(" · ")),
                controller === null && element("span", { class: "badge badge-bad" }, "no controller"),
                leaderless > 0 &&
                    element("span", { class: "badge badge-bad" }, `${number(leaderless)} without a leader`),
                lagging > 0 &&
                    element("span", { class: "badge badge-warn" }, `${number(lagging)} under-replicated`),
            ),
            element("div", { class: "brokers" }, brokers.map(brokerCard)),
            element(
                "section",
                { class: "card topics" },
                element("div", { class: "card-head" }, element("h2", {}, "Topics")),
                topics.length === 0 && element("p", { class: "empty" }, "There are no topics."),
                topics.slice(0, TOPICS_SHOWN).map((topic) => this.topic(topic)),
                topics.length > TOPICS_SHOWN &&
                    element(
                        "p",
                        { class: "hint" },
                        `and ${number(topics.length - TOPICS_SHOWN)} more; the Tree view lists them all`,
                    ),
            ),
        ];
    }

    topic({ name, partitions }) {
        const bad = partitions.filter(isLeaderless).length;
        const lagging = partitions.filter(isLagging).length;
        const rows = element("div", { class: "partitions" });
        const fill = () => rows.childElementCount || rows.append(table(partitions));
        const made = element(
            "details",
            { class: "topic", open: this.open.has(name) },
            element(
                "summary",
                {},
                element("span", { class: "topic-name" }, name),
                bad > 0 && element("span", { class: "badge badge-bad" }, `${bad} without a leader`),
                lagging > 0 && element("span", { class: "badge badge-warn" }, `${lagging} under-replicated`),
                element("span", { class: "soft" }, count(partitions.length, "partition")),
            ),
            rows,
        );
        if (made.open) fill();
        made.addEventListener("toggle", () => {
            this.open[made.open ? "add" : "delete"](name);
            fill();
        });
        return made;
    }
}

const isLeaderless = (partition) => partition.leader === null;
const isLagging = (partition) =>
    partition.leader !== null && partition.isr.length < partition.replicas.length;

function brokerCard({ broker, rack, endpoints, leads, controller }) {
    return element(
        "section",
        { class: "card broker" },
        element(
            "div",
            { class: "card-head" },
            element("h2", {}, `Broker ${broker}`),
            controller && element("span", { class: "badge badge-accent" }, "Controller"),
        ),
        element(
            "p",
            { class: "mono" },
            endpoints === null ? "The broker's registration cannot be read." : endpoints.join(" "),
        ),
        element("p", { class: "soft" }, `leads ${count(leads, "partition")}`, rack && ` · ${rack}`),
    );
}

function table(partitions) {
    const head = ["Partition", "Leader", "Replicas", "In sync"].map((name) =>
        element("th", { scope: "col" }, name),
    );
    const rows = partitions.map((one) =>
        element(
            "tr",
            { class: isLeaderless(one) ? "row-bad" : isLagging(one) ? "row-warn" : null },
            element("td", {}, one.number),
            element("td", {}, one.leader ?? "none"),
            element("td", {}, one.replicas.join(", ")),
            element("td", {}, one.isr.join(", ") || "none"),
        ),
    );
    return element("table", {}, element("thead", {}, element("tr", {}, head)), element("tbody", {}, rows));
}

function nothing() {
    return element(
        "div",
        { class: "empty" },
        element("h1", { class: "soft" }, "No Kafka brokers found"),
        element(
            "p",
            {},
            "Brokers appear here when they register in /brokers/ids, either at the root or under a chroot such as /kafka.",
        ),
    );
}
