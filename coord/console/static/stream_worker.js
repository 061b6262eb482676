// The entry point of the shared worker that runs the relay of the event stream.

import { StreamRelay } from "./stream_relay.js";

const relay = new StreamRelay();
addEventListener("connect", ({ ports: [port] }) => relay.connect(port));
