// Receives live updates from the console's server, as server-sent events, for the znodes that the views show.
//
// `live` dispatches these events:
// - "znode" {path, stat}: the current state of each path, then each change. `stat` is null for a missing znode.
// - "unwatched" Set: the paths beyond the limit, for which no "znode" events arrive.
// - "members": a sample of all servers.
// - "state" {text, kind}: the state of the connection.
// - "outage" {text, isConsole}: the views may be stale. `isConsole` is true if the event stream itself is down.
// - "reason" [text]: why the console has no connection to the ensemble, or "".
// - "recovered": the outage is over.
// - "user" [name]: the logged-in user, or null.

import { parseMessage, send } from "./api.js";
import { reportError } from "./notices.js";

const SEND_DELAY = 150; // ms: scrolling changes the paths all the time
const CONNECT_GRACE = 5000; // ms: connecting for longer than this is an outage
const IDLE_TIMEOUT = 45_000; // ms: the server sends a heartbeat every 20 seconds
const UNREACHABLE = { kind: "bad", text: "the console's server is unreachable" };

class LiveUpdates extends EventTarget {
    #source = null;
    #streamId = null; // the stream's id, known after its first message
    #pathsByView = new Map(); // view -> paths
    #pathsMax = Infinity; // the server's limit, known with the id
    #sentPaths = "";
    #sendTimer = 0;
    #graceTimer = 0;
    #idleTimer = 0;
    #isDown = false;
    /** The latest sample of the servers, or null before the first one. */
    members = null;

    start() {
        // A browser allows six connections per server across all tabs, so hidden tabs close theirs.
        document.addEventListener("visibilitychange", () => (document.hidden ? this.#close() : this.#open()));
        if (!document.hidden) this.#open();
    }

    /** Sets the paths of the znodes that a view currently shows. */
    watch(view, paths) {
        this.#pathsByView.set(view, paths);
        clearTimeout(this.#sendTimer);
        this.#sendTimer = setTimeout(() => this.#send(), SEND_DELAY);
    }

    #open() {
        if (this.#source) return;
        this.#source = new EventSource("api/live");
        this.#source.onmessage = ({ data }) => this.#onMessage(parseMessage(data));
        this.#expectMessage();
        this.#source.onerror = () => {
            this.#streamId = null;
            this.#setState(UNREACHABLE);
            // The browser reconnects by itself after a lost connection, but not after an error response.
            if (this.#source?.readyState === EventSource.CLOSED)
                setTimeout(() => (this.#close(), this.#open()), 3000);
        };
    }

    #close() {
        clearTimeout(this.#idleTimer);
        clearTimeout(this.#graceTimer);
        this.#source?.close();
        this.#source = this.#streamId = null;
    }

    /** The browser reports no error if the network drops packets or the console's process hangs. */
    #expectMessage() {
        clearTimeout(this.#idleTimer);
        this.#idleTimer = setTimeout(() => {
            this.#close();
            this.#setState(UNREACHABLE);
            this.#open();
        }, IDLE_TIMEOUT);
    }

    #setState(state) {
        clearTimeout(this.#graceTimer);
        this.#emit("state", state);
        const outage = () => {
            this.#isDown = true;
            this.#emit("outage", { text: state.text, isConsole: state === UNREACHABLE });
        };
        if (state.kind === "good") {
            if (this.#isDown) this.#emit("recovered");
            this.#isDown = false;
        } else if (state.text === "connecting") this.#graceTimer = setTimeout(outage, CONNECT_GRACE);
        else outage();
    }

    #onMessage(message) {
        this.#expectMessage();
        if (message.state) this.#setState(message.state);
        if (message.members) this.members = message.members;
        if (message.stream) {
            this.#streamId = message.stream;
            this.#pathsMax = message.paths_max;
            this.#sentPaths = "";
            this.#send();
        }
        for (const kind of ["znode", "members", "user", "reason"])
            if (message[kind]) this.#emit(kind, message[kind]);
    }

    #emit(kind, detail) {
        this.dispatchEvent(new CustomEvent(kind, { detail }));
    }

    #send() {
        // The views with few paths come first, so that a large one cannot keep them from being updated.
        const views = [...this.#pathsByView.values()].sort((a, b) => a.length - b.length);
        const paths = [...new Set(views.flat())];
        this.#emit("unwatched", new Set(paths.splice(this.#pathsMax)));
        const text = paths.toSorted().join("\n");
        if (!this.#streamId || text === this.#sentPaths) return;
        this.#sentPaths = text;
        // "no_stream": the connection was lost just now, and the next one sends the paths again.
        send("POST", "live", { stream: this.#streamId, paths }).catch(
            (error) => error.kind === "no_stream" || reportError(error),
        );
    }
}

export const live = new LiveUpdates();
