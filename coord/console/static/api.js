// Requests to the console's server. All addresses are relative, so that it can be mounted anywhere.

/** An error that the server explains: `message` is for people, `kind` for code. */
class Problem extends Error {
    constructor(status, { kind, message, ...more }) {
        super(message.charAt(0).toUpperCase() + message.slice(1) + (/[.!?]$/.test(message) ? "" : "."));
        Object.assign(this, { status, kind, more });
    }
}

const UNREACHABLE = {
    kind: "unreachable",
    message: "The console's server is unreachable. Check that it is still running.",
};

async function ask(name, options) {
    let answer;
    try {
        answer = await fetch(`api/${name}`, options);
    } catch (error) {
        if (error.name === "AbortError") throw error;
        throw new Problem(0, UNREACHABLE);
    }
    if (answer.ok) return answer;
    const found = await answer.json().catch(() => null);
    throw new Problem(
        answer.status,
        found?.error ?? { kind: "failed", message: `The console's server returned HTTP ${answer.status}.` },
    );
}

function query(fields) {
    const pairs = Object.entries(fields).flatMap(([name, value]) => [value].flat().map((one) => [name, one]));
    return new URLSearchParams(pairs).toString();
}

/** Reads JSON. An array in `fields` repeats its name. */
export async function read(name, fields = {}, signal = undefined) {
    return (await ask(`${name}?${query(fields)}`, { signal })).json();
}

/** Sends JSON, and returns the answer. `method`: POST creates, PUT changes, DELETE deletes. */
export async function send(method, name, fields) {
    const headers = { "Content-Type": "application/json" };
    return (await ask(name, { method, headers, body: JSON.stringify(fields) })).json();
}

/** Yields objects as the server finds them, one a line. */
export async function* readLines(name, fields, signal) {
    yield* linesOf(await ask(`${name}?${query(fields)}`, { signal }));
}

/**
 * Has the server do something that may take long. `tell` is called with its progress: {doing, done, total}.
 * Returns what there is to say of it. `body` is an object or a file; then `fields` go into the address.
 */
export async function work(method, name, body, tell, signal, fields = {}) {
    const headers = { "Content-Type": "application/json" };
    const sent = body instanceof Blob ? body : JSON.stringify(body);
    const answer = await ask(`${name}?${query(fields)}`, { method, headers, body: sent, signal });
    for await (const line of linesOf(answer)) {
        if (line.end) return line.end;
        tell(line);
    }
    throw new Problem(0, UNREACHABLE);
}

/** Returns the lines of an export as a file, and what is missing in it. `tell` is called as in `work`. */
export async function download(path, tell, signal) {
    const answer = await ask(`export?${query({ path })}`, { signal });
    const lines = [];
    for await (const line of textLinesOf(answer)) {
        lines.push(line, "\n");
        if (lines.length % 200 === 0) tell({ doing: "exporting", done: lines.length / 2, total: null });
    }
    const last = JSON.parse(lines.at(-2) ?? "{}");
    if (last.error) throw new Problem(200, last.error);
    if (!("hidden" in last)) throw new Problem(0, UNREACHABLE);
    return { file: new Blob(lines.slice(0, -2)), ...last };
}

async function* linesOf(answer) {
    for await (const line of textLinesOf(answer)) {
        const found = JSON.parse(line);
        if (found.error) throw new Problem(200, found.error);
        yield found;
    }
}

async function* textLinesOf(answer) {
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    while (true) {
        const { value, done } = await reader.read().catch((error) => {
            throw error.name === "AbortError" ? error : new Problem(0, UNREACHABLE);
        });
        if (done) return;
        const lines = (rest + value).split("\n");
        rest = lines.pop();
        yield* lines;
    }
}
