// The stream of changes from the server, for those znodes that the views show.
//
// Events:
// - "znode" {path, stat}: first the present state of each path, then each change; stat is null if it is missing
// - "members": a sample of all servers
// - "state" {text, kind}: that of the connection
// - "outage" {text, isConsole}: what the views show may be out of date; `isConsole`: the stream itself is lost
// - "recovered": the outage is over
// - "user" [name]: who is logged in; null for nobody

import { send } from "./api.js";
import { reportProblem } from "./notices.js";

const SEND_AFTER = 150; // ms: scrolling changes the paths all the time
const CONNECT_GRACE = 5000; // ms: connecting for longer than this is an outage
const IDLE_TIMEOUT = 45_000; // ms: the server sends a heartbeat every 20 seconds
const UNREACHABLE = { kind: "bad", text: "the console's server is unreachable" };

class Live extends EventTarget {
    #source = null;
    #stream = null; // the stream's id, known after its first message
    #wanted = new Map(); // view -> paths
    #sent = "";
    #timer = 0;
    #grace = 0;
    #idle = 0;
    #isDown = false;
    /** The latest sample of the servers, or null before the first one. */
    members = null;

    start() {
        // A browser has only six connections to a server, for all of its tabs: hidden ones give theirs up.
        document.addEventListener("visibilitychange", () => (document.hidden ? this.#close() : this.#open()));
        if (!document.hidden) this.#open();
    }

    /** Says which znodes a view shows now. */
    watch(view, paths) {
        this.#wanted.set(view, paths);
        clearTimeout(this.#timer);
        this.#timer = setTimeout(() => this.#send(), SEND_AFTER);
    }

    #open() {
        if (this.#source) return;
        this.#source = new EventSource("api/live");
        this.#source.onmessage = ({ data }) => this.#received(JSON.parse(data));
        this.#expectMessage();
        this.#source.onerror = () => {
            this.#stream = null;
            this.#setState(UNREACHABLE);
            // The browser itself tries again after a lost connection, but not after an answer of another kind.
            if (this.#source?.readyState === EventSource.CLOSED)
                setTimeout(() => (this.#close(), this.#open()), 3000);
        };
    }

    #close() {
        clearTimeout(this.#idle);
        clearTimeout(this.#grace);
        this.#source?.close();
        this.#source = this.#stream = null;
    }

    /** The browser reports no error if the network drops packets or the console's process hangs. */
    #expectMessage() {
        clearTimeout(this.#idle);
        this.#idle = setTimeout(() => {
            this.#close();
            this.#setState(UNREACHABLE);
            this.#open();
        }, IDLE_TIMEOUT);
    }

    #setState(state) {
        clearTimeout(this.#grace);
        this.#tell("state", state);
        const outage = () => {
            this.#isDown = true;
            this.#tell("outage", { text: state.text, isConsole: state === UNREACHABLE });
        };
        if (state.kind === "good") {
            if (this.#isDown) this.#tell("recovered");
            this.#isDown = false;
        } else if (state.text === "connecting") this.#grace = setTimeout(outage, CONNECT_GRACE);
        else outage();
    }

    #received(message) {
        this.#expectMessage();
        if (message.state) this.#setState(message.state);
        if (message.members) this.members = message.members;
        if (message.stream) {
            this.#stream = message.stream;
            this.#sent = "";
            this.#send();
        }
        for (const kind of ["znode", "members", "user"])
            if (message[kind]) this.#tell(kind, message[kind]);
    }

    #tell(kind, detail) {
        this.dispatchEvent(new CustomEvent(kind, { detail }));
    }

    #send() {
        const paths = [...new Set([...this.#wanted.values()].flat())];
        const text = paths.toSorted().join("\n");
        if (!this.#stream || text === this.#sent) return;
        this.#sent = text;
        // "no_stream": the connection was lost just now, and the next one sends the paths again.
        send("POST", "live", { stream: this.#stream, paths }).catch(
            (error) => error.kind === "no_stream" || reportProblem(error),
        );
    }
}

export const live = new Live();
