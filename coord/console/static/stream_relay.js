// Holds one event stream for all visible windows of a browser, which allows only six connections to a server.
//
// A window sends {join: id}, {leave: true}, {alive: true}, and {reopenUnless: login} if the stream has another login.
// It receives the stream's messages, {failed: true} if the stream is lost, and {dropped: true} if it must join again.

import { apiUrl, parseMessage, send } from "./api.js";

export const IDLE_TIMEOUT = 15_000; // ms: the server sends a heartbeat every 5 seconds
export const RETRY_DELAY = 3000; // ms
const WINDOW_TIMEOUT = 120_000; // ms: a window that crashes does not leave

export class StreamRelay {
    #windows = new Map(); // port -> {id, timer}
    #source = null;
    #summary = {}; // the latest value of each field that concerns all windows, for a window that joins later
    #reopenTimer = 0;

    /** Serves the window at the other end of a MessagePort. */
    connect(port) {
        port.onmessage = ({ data }) => {
            if (data.join) this.#join(port, data.join);
            if (data.leave) this.#leave(port);
            if (!this.#windows.has(port)) return;
            this.#expectReply(port);
            if (data.reopenUnless && data.reopenUnless !== this.#summary.login) this.#open();
        };
    }

    #join(port, id) {
        this.#windows.set(port, { id });
        if (this.#source) port.postMessage(this.#summary);
        else this.#open();
    }

    #leave(port) {
        const member = this.#windows.get(port);
        if (!member) return;
        clearTimeout(member.timer);
        this.#windows.delete(port);
        const { stream } = this.#summary;
        if (this.#windows.size === 0) this.#close();
        // If the request fails, the window's watches end with the stream.
        else if (stream) send("POST", "live", { stream, window: member.id, paths: [] }).catch(() => {});
    }

    #expectReply(port) {
        const member = this.#windows.get(port);
        clearTimeout(member.timer);
        member.timer = setTimeout(() => {
            this.#leave(port);
            port.postMessage({ dropped: true });
        }, WINDOW_TIMEOUT);
    }

    #open() {
        this.#close();
        this.#source = new EventSource(apiUrl("live"));
        this.#source.onmessage = ({ data }) => this.#onMessage(parseMessage(data));
        this.#source.onerror = () => this.#fail({ failed: true });
        this.#expectMessage();
    }

    #close() {
        clearTimeout(this.#reopenTimer);
        this.#source?.close();
        this.#source = null;
        this.#summary = {};
    }

    /** The browser reports no error if the network drops packets or the console's process hangs. */
    #expectMessage() {
        clearTimeout(this.#reopenTimer);
        this.#reopenTimer = setTimeout(() => this.#fail({ failed: true }), IDLE_TIMEOUT);
    }

    #fail(message) {
        this.#close();
        this.#forward(message);
        this.#reopenTimer = setTimeout(() => this.#open(), RETRY_DELAY);
    }

    #onMessage(message) {
        if (message.error) return this.#fail({ failed: true, ...message });
        this.#expectMessage();
        if (!message.window) Object.assign(this.#summary, message);
        this.#forward(message);
    }

    #forward(message) {
        for (const [port, { id }] of this.#windows)
            if (!message.window || message.window === id) port.postMessage(message);
    }
}
