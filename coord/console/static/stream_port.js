// Connects a window to the relay of the event stream. Unlike Web Locks, a shared worker needs no secure context.

import { StreamRelay } from "./stream_relay.js";

const WORKER_URL = new URL("stream_worker.js", import.meta.url).href;
// The content security policy allows only this one policy, which returns only this one URL.
const policy = globalThis.trustedTypes?.createPolicy("stream-worker", { createScriptURL: () => WORKER_URL });
let canShare = "SharedWorker" in globalThis;

/** Returns a port to the relay. If the worker does not start, `onFailure` must ask for another port. */
export function openStreamPort(onFailure) {
    if (!canShare) return portToOwnRelay();
    const stopSharing = () => {
        canShare = false;
        onFailure();
    };
    try {
        const worker = new SharedWorker(policy?.createScriptURL("") ?? WORKER_URL, { type: "module" });
        worker.onerror = stopSharing;
        return worker.port;
    } catch {
        return portToOwnRelay(); // the browser's privacy settings forbid shared workers
    }
}

function portToOwnRelay() {
    const { port1, port2 } = new MessageChannel();
    new StreamRelay().connect(port1);
    return port2;
}
