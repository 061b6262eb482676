// Requests to the console's HTTP API. All URLs are relative, so the console can be mounted under any path.

/** An error response of the API. `message` is shown to the user, and `kind` identifies the error for code. */
class ApiError extends Error {
    constructor(status, { kind, message, ...details }) {
        super(message.charAt(0).toUpperCase() + message.slice(1) + (/[.!?]$/.test(message) ? "" : "."));
        Object.assign(this, { status, kind, details });
    }
}

const UNREACHABLE = {
    kind: "unreachable",
    message: "The console's server is unreachable. Check that it is still running.",
};

// A zxid has 64 bits, and a Number only 53. Inside a JSON string, the quotes of this pattern would be escaped.
const ZXID_FIELD = /([{,]\s*"[cmp]?zxid":\s*)(-?\d+)/g;
const ZXID_NAME = /^[cmp]?zxid$/;

/** Parses a message of the API. Its zxids become BigInts, and `places` becomes a Map. */
export function parseMessage(text) {
    const quoted = text.replace(ZXID_FIELD, '$1"$2"');
    return JSON.parse(quoted, (name, value) => {
        if (name === "places" && typeof value === "object") return positionsByName(value);
        return typeof value === "string" && ZXID_NAME.test(name) ? BigInt(value) : value;
    });
}

/** The keys of `places` are names of znodes, so "zxid" and "constructor" must not have their usual meaning. */
function positionsByName(places) {
    return new Map(Object.entries(places).map(([name, position]) => [name, Number(position)]));
}

/** Returns the JSON body of a request. A BigInt becomes a decimal string, which the API accepts as an integer. */
function encodeBody(fields) {
    return JSON.stringify(fields, (_, value) => (typeof value === "bigint" ? String(value) : value));
}

/** This module is at static/VERSION/api.js. A worker has no page that a URL could be relative to. */
export function apiUrl(name) {
    return new URL(`../../api/${name}`, import.meta.url);
}

let binding = null; // {login, onRefusal}
const untilLoginChanges = new AbortController();

/** Makes the server refuse this window's requests once the browser has another login. `onRefusal` is then called. */
export function bindToLogin(login, onRefusal) {
    binding = { login, onRefusal };
}

/** Aborts this window's reads and all its later requests. A write that has started continues. */
export function endRequests() {
    untilLoginChanges.abort();
}

async function request(name, options) {
    untilLoginChanges.signal.throwIfAborted();
    const headers = { ...options.headers, ...(binding && { "Coord-Login": binding.login }) };
    return requestUnbound(name, { ...options, headers });
}

async function requestUnbound(name, options) {
    let response;
    try {
        response = await fetch(apiUrl(name), options);
    } catch (error) {
        if (error.name === "AbortError") throw error;
        throw new ApiError(0, UNREACHABLE);
    }
    if (response.ok) return response;
    const body = await response.json().catch(() => null);
    if (body?.error?.kind === "login_changed") binding.onRefusal();
    throw new ApiError(
        response.status,
        body?.error ?? { kind: "failed", message: `The console's server returned HTTP ${response.status}.` },
    );
}

async function messageOf(response) {
    const text = await response.text();
    untilLoginChanges.signal.throwIfAborted();
    return parseMessage(text);
}

function withJsonBody(method, fields) {
    return { method, headers: { "Content-Type": "application/json" }, body: encodeBody(fields) };
}

function query(fields) {
    const pairs = Object.entries(fields).flatMap(([name, value]) => [value].flat().map((item) => [name, item]));
    return new URLSearchParams(pairs).toString();
}

/** Sends a GET request and returns the JSON response. An array in `fields` becomes a repeated query parameter. */
export async function read(name, fields = {}, signal = undefined) {
    return messageOf(await request(`${name}?${query(fields)}`, { signal }));
}

/** Sends a JSON body and returns the JSON response. POST creates, PUT updates and DELETE deletes. */
export async function send(method, name, fields) {
    return messageOf(await request(name, withJsonBody(method, fields)));
}

/** Like `read`, but with the browser's current login, whichever login the window shows. */
export async function readUnbound(name, fields = {}) {
    const response = await requestUnbound(`${name}?${query(fields)}`, {});
    return parseMessage(await response.text());
}

/** Like `send` with POST, but with the browser's current login, whichever login the window shows. */
export async function postUnbound(name, fields) {
    const response = await requestUnbound(name, withJsonBody("POST", fields));
    return parseMessage(await response.text());
}

/** Yields the objects of a streaming response, which has one JSON object per line. */
export async function* readLines(name, fields, signal) {
    yield* jsonLinesOf(await request(`${name}?${query(fields)}`, { signal }), untilLoginChanges.signal);
}

/**
 * Runs a long write and returns the server's final notes. `onProgress` is called with {doing, done, total}. `body` is
 * an object or a file. With a file, the other arguments go into `fields`, which become the query string.
 */
export async function runLongWrite(method, name, body, onProgress, signal, fields = {}) {
    const headers = { "Content-Type": "application/json" };
    const encodedBody = body instanceof Blob ? body : encodeBody(body);
    const response = await request(`${name}?${query(fields)}`, { method, headers, body: encodedBody, signal });
    for await (const line of jsonLinesOf(response)) {
        if (line.end) return line.end;
        onProgress(line);
    }
    throw new ApiError(0, UNREACHABLE);
}

/**
 * Exports a subtree. Returns {file, ephemerals, hidden}: the export, the number of skipped ephemeral znodes, and the
 * number of ACLs with hidden password hashes. `onProgress` is called as in `runLongWrite`.
 */
export async function download(path, onProgress, signal) {
    const response = await request(`export?${query({ path })}`, { signal });
    const lines = [];
    for await (const line of textLinesOf(response, untilLoginChanges.signal)) {
        lines.push(line, "\n");
        if (lines.length % 200 === 0) onProgress({ doing: "exporting", done: lines.length / 2, total: null });
    }
    const last = JSON.parse(lines.at(-2) ?? "{}");
    if (last.error) throw new ApiError(200, last.error);
    if (!("hidden" in last)) throw new ApiError(0, UNREACHABLE);
    return { file: new Blob(lines.slice(0, -2)), ...last };
}

async function* jsonLinesOf(response, signal = undefined) {
    for await (const line of textLinesOf(response, signal)) {
        const message = parseMessage(line);
        if (message.error) throw new ApiError(200, message.error);
        yield message;
    }
}

async function* textLinesOf(response, signal) {
    const reader = response.body.pipeThrough(new TextDecoderStream(), { signal }).getReader();
    let partialLine = "";
    while (true) {
        const { value, done } = await reader.read().catch((error) => {
            throw error.name === "AbortError" ? error : new ApiError(0, UNREACHABLE);
        });
        if (done) return;
        const lines = (partialLine + value).split("\n");
        partialLine = lines.pop();
        yield* lines;
    }
}
