// A side-by-side diff of two texts, which shows the changed lines with some context.

import { element } from "../dom.js";
import { count } from "../format.js";
import { difference } from "../code/lines.js";
import { counterparts, diffLines } from "../diff.js";
import { formatJson } from "../json_text.js";
import { runToCompletion } from "../time_slicing.js";
import { isJson } from "./bytes.js";

const CONTEXT_LINES = 3; // lines before and after a difference
const LINES_SHOWN = 400; // lines on each side
const LINE_LENGTH_MAX = 400; // characters in a line that is shown whole
const CONTEXT_LENGTH = 60; // characters before and after the difference in a longer line
const DIFFERENCE_LENGTH_MAX = 10_000; // characters

export function sideBySide(leftTitle, left, rightTitle, right) {
    const texts = comparable([left, right]).map((text) => text.split("\n"));
    const differs = diffLines(...texts);
    const sideOf = (own, other) =>
        side(texts[own], differs[own], counterparts(texts[own], differs[own], texts[other], differs[other]));
    return element(
        "div",
        { class: "diff" },
        [leftTitle, rightTitle].map((title, index) =>
            element("div", {}, element("h3", {}, title), sideOf(index, 1 - index)),
        ),
    );
}

/** Formats JSON that has very long lines, because a difference in such a line is hard to find. */
function comparable(texts) {
    const isLong = texts.some((text) => text.split("\n").some((line) => line.length > LINE_LENGTH_MAX));
    return isLong && texts.every(isJson) ? texts.map((text) => runToCompletion(formatJson(text))) : texts;
}

/** Shortens a long line to the part in which it differs from `other`, with some context. */
function excerpt(line, other) {
    if (line.length <= LINE_LENGTH_MAX) return line;
    if (line === other) return `${line.slice(0, LINE_LENGTH_MAX)} …`;
    const { line: offset, removed } = difference(line, other);
    const begin = Math.max(0, offset - CONTEXT_LENGTH);
    const end = offset + removed.length + CONTEXT_LENGTH;
    const part = line.slice(begin, end);
    const half = DIFFERENCE_LENGTH_MAX / 2;
    const shown = part.length > DIFFERENCE_LENGTH_MAX ? `${part.slice(0, half)} … ${part.slice(-half)}` : part;
    return `${begin > 0 ? "… " : ""}${shown}${end < line.length ? " …" : ""}`;
}

function side(lines, differs, others) {
    const box = element("pre");
    const isNear = (index) => {
        for (let near = index - CONTEXT_LINES; near <= index + CONTEXT_LINES; near++) if (differs[near]) return true;
        return lines.length <= 2 * CONTEXT_LINES;
    };
    let [remaining, skipped] = [LINES_SHOWN, 0];
    const appendSkipped = () =>
        skipped > 0 && box.append(element("span", { class: "same" }, `${count(skipped, "more line")}\n`));
    for (const [index, line] of lines.entries()) {
        if (remaining === 0 || !isNear(index)) {
            skipped++;
            continue;
        }
        appendSkipped();
        skipped = 0;
        remaining--;
        const shown = excerpt(line, others[index]);
        box.append(element("span", { class: differs[index] && "differs" }, `${shown}\n`));
    }
    appendSkipped();
    return box;
}
