// Receives live updates from the console's server, as server-sent events, for the znodes that the views show.
//
// `live` dispatches these events:
// - "znode" {path, stat}: the current state of each path, then each change. `stat` is null for a missing znode.
// - "acl" {path, version}: the ACL's current version, then each change. It is null if the user may not read the ACL.
// - "unwatched" Set: the paths beyond the limit, for which no "znode" events arrive.
// - "members": a sample of all servers.
// - "state" {text, kind}: the state of the connection.
// - "outage" {text, isConsole, needsLogin}: the views may be stale. `isConsole` is true if the event stream is down.
// - "reason" [text]: why the console has no connection to the ensemble, or "".
// - "recovered": the outage is over.

import { send } from "./api.js";
import { checkLogin, currentLogin, loginChanges } from "./current_login.js";
import { openStreamPort } from "./stream_port.js";
import { IDLE_TIMEOUT, RETRY_DELAY } from "./stream_relay.js";

const SEND_DELAY = 150; // ms: scrolling changes the paths all the time
const CONNECT_GRACE = 5000; // ms: connecting for longer than this is an outage
const RELAY_TIMEOUT = IDLE_TIMEOUT + 5000; // ms: a working relay reports a silent stream before this
const CONNECTING = { kind: "warn", text: "connecting" };
const UNREACHABLE = { kind: "bad", text: "the console's server is unreachable" };
const NOT_WATCHING = { kind: "warn", text: "waiting for the console's server" };

class LiveUpdates extends EventTarget {
    #port = null; // the connection to the relay, while this window is visible
    #windowId = null;
    #streamId = null; // the stream's id, known after its first messages
    #streamLogin = null;
    #pathsByView = new Map(); // view -> paths
    #aclPath = null;
    #pathsMax = Infinity; // the server's limit, known with the id
    #sentRequest = "";
    #isSending = false;
    #isSendOverdue = false;
    #sendTimer = 0;
    #graceTimer = 0;
    #relayTimer = 0;
    #streamState = CONNECTING;
    #isDown = false;
    #isReplaced = false; // whether another login has replaced the one that the views belong to
    /** The latest sample of the servers, or null before the first one. */
    members = null;

    start() {
        // A hidden window leaves the stream, so that it costs the servers nothing.
        const followVisibility = () => (document.hidden ? this.#leave() : this.#port || this.#join());
        document.addEventListener("visibilitychange", followVisibility);
        addEventListener("pageshow", followVisibility);
        addEventListener("pagehide", () => this.#leave());
        loginChanges.addEventListener("change", () => {
            this.#isReplaced = true;
            this.#port?.postMessage({ reopenUnless: currentLogin().login });
        });
        followVisibility();
    }

    /** Sets the paths of the znodes that a view currently shows. */
    watch(view, paths) {
        this.#pathsByView.set(view, paths);
        this.#sendAfter(SEND_DELAY);
    }

    /** Sets the path of the one znode whose ACL is shown. */
    watchAcl(path) {
        this.#aclPath = path;
        this.#sendAfter(SEND_DELAY);
    }

    #join() {
        this.#leave();
        const port = openStreamPort(() => this.#port === port && this.#join());
        this.#port = port;
        this.#windowId = crypto.getRandomValues(new Uint32Array(2)).join("-");
        port.onmessage = ({ data }) => this.#port === port && this.#onMessage(data);
        port.postMessage({ join: this.#windowId });
        this.#setStreamState(CONNECTING);
        this.#expectMessage();
    }

    #leave() {
        clearTimeout(this.#relayTimer);
        clearTimeout(this.#graceTimer);
        this.#port?.postMessage({ leave: true });
        this.#port = null;
        this.#streamId = null;
    }

    #expectMessage() {
        clearTimeout(this.#relayTimer);
        this.#relayTimer = setTimeout(() => {
            this.#setStreamState(UNREACHABLE);
            this.#join();
        }, RELAY_TIMEOUT);
    }

    #setStreamState(state) {
        this.#streamState = state;
        this.#reportState();
    }

    #reportState() {
        clearTimeout(this.#graceTimer);
        const isUnwatched = this.#streamState.kind === "good" && this.#isSendOverdue;
        const state = isUnwatched ? NOT_WATCHING : this.#streamState;
        this.#emit("state", state);
        const outage = () => {
            this.#isDown = true;
            const needsLogin = Boolean(state.needs_login);
            this.#emit("outage", { text: state.text, isConsole: state === UNREACHABLE, needsLogin });
        };
        if (state.kind === "good") {
            if (this.#isDown) this.#emit("recovered");
            this.#isDown = false;
        } else if (state.text === CONNECTING.text) this.#graceTimer = setTimeout(outage, CONNECT_GRACE);
        else outage();
    }

    #onMessage(message) {
        if (message.dropped) return this.#join();
        this.#expectMessage();
        if (!message.window) this.#port.postMessage({ alive: true });
        if (message.failed) return this.#onFailure(message.error);
        if (message.login) {
            this.#streamLogin = message.login;
            this.#streamId = null;
        }
        if (this.#streamLogin && this.#streamLogin !== currentLogin().login) return this.#onOtherLogin(message);
        if (message.state) this.#setStreamState(message.state);
        if (message.members) this.members = message.members;
        if (message.stream) {
            this.#streamId = message.stream;
            this.#pathsMax = message.paths_max;
            this.#send();
        }
        for (const kind of ["znode", "acl", "members", "reason"]) if (message[kind]) this.#emit(kind, message[kind]);
    }

    /** `error` is the reason with which the server has ended the stream, if it has given one. */
    #onFailure(error) {
        this.#streamId = null;
        const state = error && { kind: "bad", text: error.message, needs_login: error.kind === "auth_failed" };
        this.#setStreamState(state ?? UNREACHABLE);
        checkLogin();
    }

    /** Either this window or the stream is older than the browser's cookie. */
    async #onOtherLogin(message) {
        if (message.window) return;
        if (message.login) this.#setStreamState(CONNECTING);
        await checkLogin();
        this.#port?.postMessage({ reopenUnless: currentLogin().login });
    }

    #emit(kind, detail) {
        if (!this.#isReplaced) this.dispatchEvent(new CustomEvent(kind, { detail }));
    }

    #sendAfter(delay) {
        clearTimeout(this.#sendTimer);
        this.#sendTimer = setTimeout(() => this.#send(), delay);
    }

    /** Sends one request at a time, because an earlier one could otherwise overtake a later one. */
    async #send() {
        // The views with few paths come first, so that a large one cannot keep them from being updated.
        const views = [...this.#pathsByView.values()].sort((a, b) => a.length - b.length);
        const paths = [...new Set(views.flat())];
        this.#emit("unwatched", new Set(paths.splice(this.#pathsMax)));
        const fields = { stream: this.#streamId, window: this.#windowId, paths: paths.sort(), acl: this.#aclPath ?? "" };
        const request = JSON.stringify(fields);
        if (!this.#streamId || this.#isReplaced || this.#isSending || request === this.#sentRequest) return;
        this.#isSending = true;
        const overdueTimer = setTimeout(() => this.#setSendOverdue(true), CONNECT_GRACE);
        const error = await send("POST", "live", fields).then(
            () => null,
            (error) => error,
        );
        clearTimeout(overdueTimer);
        this.#isSending = false;
        this.#sentRequest = error ? "" : request;
        if (fields.stream === this.#streamId) this.#setSendOverdue(error !== null);
        this.#sendAfter(error && fields.stream === this.#streamId ? RETRY_DELAY : 0);
    }

    /** A working stream does not make the views live until the server knows their paths. */
    #setSendOverdue(isOverdue) {
        if (isOverdue === this.#isSendOverdue) return;
        this.#isSendOverdue = isOverdue;
        this.#reportState();
    }
}

export const live = new LiveUpdates();
