// The "Kafka" view: the brokers, the controller, and the topics with the leaders of their partitions.

import { read } from "../api.js";
import { field } from "../dialog.js";
import { button, element } from "../dom.js";
import { count, number } from "../format.js";
import { hiddenNotes, partialNote } from "../partial.js";
import { goTo, linkTo } from "../routes.js";
import { keepCards } from "./in_place.js";
import { nothingFound, ViewSearch } from "./view_search.js";

const CLUSTERS_SHOWN = 20; // each is read at every poll, so further ones are only links
const TOPICS_SHOWN = 200;
const PROBLEMS_SHOWN = 20;

export class KafkaPage {
    constructor() {
        this.container = element("section", { class: "page" });
        this.list = element("div");
        this.allLink = element("a", { href: linkTo("kafka") }, "All clusters");
        this.empty = nothingFound(
            "Kafka clusters",
            "Brokers appear here when they register in /brokers/ids, either at the root or under a chroot such as /kafka.",
        );
        this.input = element("input", { placeholder: "/team/prod/kafka", autocapitalize: "off", spellcheck: "false" });
        this.search = new ViewSearch(this, "clusters", "clusters");
        const { status, controls, poller, notes } = this.search;
        const head = element("div", { class: "page-head" }, element("h1", {}, "Kafka"), this.allLink, status, controls);
        this.container.append(head, poller.warning, notes, this.list, this.empty, this.chrootForm());
        this.cards = new Map(); // chroot -> ClusterCard
    }

    chrootForm() {
        const onsubmit = (event) => {
            event.preventDefault();
            goTo("kafka", this.input.value.trim().replace(/^\/*/, "/"));
        };
        return element(
            "form",
            { class: "chroot-form", onsubmit },
            field("Chroot", this.input),
            button("Show", { type: "submit" }),
        );
    }

    /** Shows the cluster whose chroot is `path`, or searches for clusters if it is "/". */
    show(path) {
        const isSearch = path === "/";
        this.input.value = isSearch ? "" : path;
        this.allLink.hidden = isSearch;
        this.chroot = isSearch ? null : path;
        this.search.forget();
        return this.search.start(isSearch ? path : null);
    }

    hide() {
        this.search.stop();
    }

    clear() {
        keepCards(this.list, this.cards, []);
        this.empty.hidden = true;
        if (this.chroot) this.appendCard(this.chroot);
    }

    async add({ path }) {
        if (!this.cards.has(path)) await this.appendCard(path).update(this.cards.size <= CLUSTERS_SHOWN);
    }

    appendCard(chroot) {
        const card = new ClusterCard(chroot);
        this.cards.set(chroot, card);
        this.list.append(card.container);
        this.empty.hidden = true;
        return card;
    }

    finish({ lines, last }) {
        const found = new Set(lines.map(({ path }) => path));
        const remaining = [...this.cards.keys()].filter((path) => found.has(path));
        keepCards(this.list, this.cards, remaining);
        this.empty.hidden = found.size > 0 || Boolean(last.hidden);
        return count(found.size, "cluster");
    }

    refresh() {
        return Promise.all([...this.cards.values()].map((card, index) => card.update(index < CLUSTERS_SHOWN)));
    }
}

class ClusterCard {
    container = element("div", { class: "cluster" });
    open = new Set(); // names of the opened topics
    #drawn = null;

    constructor(chroot) {
        this.chroot = chroot;
    }

    /** Reads and shows the cluster if `isShown`, and otherwise shows a link to it. */
    async update(isShown) {
        const cluster = isShown ? await readCluster(this.chroot) : null;
        const text = JSON.stringify(cluster);
        if (text === this.#drawn) return; // redrawing would lose the user's text selection
        this.#drawn = text;
        const link = element("a", { href: linkTo("kafka", this.chroot) }, `Show the cluster in ${this.chroot}`);
        this.container.replaceChildren(...(cluster ? this.cluster(cluster) : [link]));
    }

    cluster({ chroot, error, exists, hidden, brokers, dead_brokers: dead, controller, problems, topics }) {
        if (error) return [partialNote(`Cannot read ${error.path || chroot}. ${error.message}`)];
        if (!exists) return [element("p", { class: "empty" }, `There is no Kafka cluster in ${chroot || "/"}.`)];
        const partitions = topics.flatMap((topic) => topic.partitions);
        // Only the first topics are shown, so those that need attention come first.
        const sorted = [...topics.filter(needsAttention), ...topics.filter((topic) => !needsAttention(topic))];
        const summary = [
            count(brokers.length, "broker") + (dead.length ? ` registered, ${number(dead.length)} dead` : ""),
            count(topics.length, "topic"),
            count(partitions.length, "partition"),
        ];
        return [
            element(
                "div",
                { class: "page-head" },
                element("h2", {}, `Cluster in ${chroot || "/"}`),
                element("p", { class: "soft" }, summary.join(" · ")),
                controller === null && element("span", { class: "badge badge-bad" }, "no controller"),
                badges(partitions),
            ),
            ...hiddenNotes("requested moves", hidden),
            ...(problems.length ? [problemsCard(problems)] : []),
            element("div", { class: "brokers" }, dead.map(deadBrokerCard), brokers.map(brokerCard)),
            element(
                "section",
                { class: "card topics" },
                element("div", { class: "card-head" }, element("h2", {}, "Topics")),
                topics.length === 0 &&
                    element("p", { class: "empty" }, problems.length ? "No topic could be read." : "There are no topics."),
                sorted.slice(0, TOPICS_SHOWN).map((topic) => this.topic(topic)),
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
        const rows = element("div", { class: "partitions" });
        const fill = () => rows.childElementCount || rows.append(table(partitions));
        const node = element(
            "details",
            { class: "topic", open: this.open.has(name) },
            element(
                "summary",
                { "data-name": name },
                element("span", { class: "topic-name" }, name),
                badges(partitions),
                element("span", { class: "soft" }, count(partitions.length, "partition")),
            ),
            rows,
        );
        if (node.open) fill();
        node.addEventListener("toggle", () => {
            this.open[node.open ? "add" : "delete"](name);
            fill();
        });
        return node;
    }
}

/** Reads one cluster. A refusal becomes a part of the result, so that the other clusters are still shown. */
async function readCluster(chroot) {
    try {
        return await read("cluster", { chroot });
    } catch (error) {
        if (!["no_auth", "bad_request"].includes(error.kind)) throw error;
        return { chroot, error: { path: error.details.path, message: error.message } };
    }
}

const isOffline = (partition) => partition.offline;
const isUnderReplicated = (partition) => partition.under_replicated;
const isUnderMinIsr = (partition) => partition.under_min_isr;
const isUnwritable = (partition) => isOffline(partition) || isUnderMinIsr(partition);
const isMoving = (partition) => partition.move !== null;

// These have the names and counts of `coord topics describe`. A partition can be in several conditions.
const CONDITIONS = [
    { applies: isOffline, style: "badge-bad", label: "offline" },
    { applies: isUnderMinIsr, style: "badge-bad", label: "under-min-isr" },
    { applies: isUnderReplicated, style: "badge-warn", label: "under-replicated" },
    { applies: isMoving, style: "badge-accent", label: "moving" },
];

const needsAttention = (topic) => CONDITIONS.some(({ applies }) => topic.partitions.some(applies));

function badges(partitions) {
    return CONDITIONS.flatMap(({ applies, style, label }) => {
        const total = partitions.filter(applies).length;
        return total ? [element("span", { class: `badge ${style}` }, `${number(total)} ${label}`)] : [];
    });
}

function moveText(move) {
    return move === null ? "" : `to ${move.target.join(", ")}, waiting for ${move.waiting_for}`;
}

function problemsCard(problems) {
    const more = problems.length - PROBLEMS_SHOWN;
    return element(
        "section",
        { class: "card" },
        element("div", { class: "card-head" }, element("h2", {}, "Damaged records and errors")),
        problems.slice(0, PROBLEMS_SHOWN).map((problem) => element("p", { class: "hint" }, problem)),
        more > 0 && element("p", { class: "hint" }, `and ${number(more)} more; coord topics lists them all`),
    );
}

function deadBrokerCard({ broker, replicas }) {
    const badge = element("span", { class: "badge badge-bad" }, "dead");
    return element(
        "section",
        { class: "card broker" },
        element("div", { class: "card-head" }, element("h2", {}, `Broker ${broker}`), badge),
        element("p", {}, `It is not registered, and holds ${count(replicas, "replica")}.`),
    );
}

function brokerCard({ broker, rack, endpoints, leads, controller, min_in_sync: minimum }) {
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
        element(
            "p",
            { class: "soft" },
            `leads ${count(leads, "partition")}`,
            rack && ` · ${rack}`,
            minimum > 1 && ` · min_in_sync ${minimum}`,
        ),
    );
}

function table(partitions) {
    const hasMoves = partitions.some(isMoving);
    const columns = ["Partition", "Leader", "Replicas", "In sync", ...(hasMoves ? ["Move"] : [])];
    const head = columns.map((name) => element("th", { scope: "col" }, name));
    const rows = partitions.map((partition) =>
        element(
            "tr",
            { class: isUnwritable(partition) ? "row-bad" : isUnderReplicated(partition) ? "row-warn" : null },
            element("td", {}, partition.number),
            element("td", {}, partition.leader ?? "none"),
            element("td", {}, partition.replicas.join(", ")),
            element("td", {}, partition.isr.join(", ") || "none"),
            hasMoves && element("td", {}, moveText(partition.move)),
        ),
    );
    return element("table", {}, element("thead", {}, element("tr", {}, head)), element("tbody", {}, rows));
}
