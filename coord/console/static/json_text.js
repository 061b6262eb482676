// Checks and formats JSON as text. It keeps each number and string as it is written: JSON.parse would round large
// numbers, drop a key that comes twice, and name the place of a mistake differently in each browser.

const BLANK = /[ \t\n\r]*/y;
const STRING = /"[^"\\\x00-\x1f]*(?:\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})[^"\\\x00-\x1f]*)*"/y;
const WORD = /(?:-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)(?![\w.+-])/y;
const PAUSE = 500; // tokens
const DEEP = 100; // parts within parts: deeper ones are not indented further

/** What is wrong, and where: `at` is the place in the text. */
export class Mistake extends Error {
    constructor(at, message) {
        super(message);
        this.at = at;
    }
}

/**
 * Formats JSON, with one part a line. A generator, see `inSteps`. Throws `Mistake`. With `isWanted` false it only
 * checks the text.
 */
export function* formatting(text, isWanted = true) {
    const written = [];
    const open = []; // the brackets around this place, each as the one that closes it
    let [at, count] = [0, 0];
    let state = "value"; // what comes next: "first" value or key of a part, "key", "value", or "more" after one

    const take = (pattern) => {
        pattern.lastIndex = at;
        const found = pattern.exec(text);
        if (found) at = pattern.lastIndex;
        return found?.[0];
    };
    const write = (...parts) => isWanted && written.push(...parts);
    const line = () => write("\n", "  ".repeat(Math.min(open.length, DEEP)));
    const close = (isEmpty) => {
        const bracket = open.pop();
        if (!isEmpty) line();
        write(bracket);
        at++;
        state = "more";
    };

    while (true) {
        take(BLANK);
        if (++count % PAUSE === 0) yield;
        const end = open.at(-1);
        const next = text[at];
        if (state === "more") {
            if (end === undefined) {
                if (next === undefined) return written.join("");
                throw new Mistake(at, "unexpected text after the value");
            }
            if (next === end) close(false);
            else if (next === ",") {
                write(",");
                line();
                at++;
                state = end === "}" ? "key" : "value";
            } else throw new Mistake(at, `expected a comma or ${end}`);
            continue;
        }
        if (state === "first") {
            if (next === end) {
                close(true);
                continue;
            }
            line();
            state = end === "}" ? "key" : "value";
        }
        if (state === "key") {
            const key = take(STRING);
            if (!key)
                throw new Mistake(at, next === '"' ? "invalid string" : "expected a key in quotes");
            take(BLANK);
            if (text[at] !== ":") throw new Mistake(at, "expected a colon");
            at++;
            write(key, ": ");
            state = "value";
            continue;
        }
        if (next === "{" || next === "[") {
            write(next);
            open.push(next === "{" ? "}" : "]");
            at++;
            state = "first";
            continue;
        }
        const value = next === '"' ? take(STRING) : take(WORD);
        if (!value) throw new Mistake(at, next === '"' ? "invalid string" : "expected a value");
        write(value);
        state = "more";
    }
}

/** Returns the `Mistake` in a text, or null. A generator. */
export function* checking(text) {
    try {
        yield* formatting(text, false);
        return null;
    } catch (error) {
        if (error instanceof Mistake) return error;
        throw error;
    }
}

/** Returns the place in a formatted text that is behind the same characters as `at` was before. */
export function placeAfterFormatting(before, at, formatted) {
    const blank = /[ \t\n\r]/;
    let start = at; // of the blanks before the place
    while (start > 0 && blank.test(before[start - 1])) start--;
    let left = before.slice(0, start).replace(/[ \t\n\r]+/g, "").length;
    let place = 0;
    for (; left > 0; place++) if (!blank.test(formatted[place])) left--;
    while (start < at && before[start] === formatted[place]) [start, place] = [start + 1, place + 1];
    return place;
}

/** Tells the place in a text as people count: the first line is 1. */
export function placeOf(text, at) {
    const before = text.slice(0, at);
    const line = before.split("\n").length;
    return { line, column: at - before.lastIndexOf("\n") };
}
