// Asks before JSON with a mistake is written: the programs that read it would fail.

import { checking, placeOf } from "../json_text.js";
import { atOnce } from "../steps.js";

/** "{name: 1}" or "[section]" may be of another language. */
export function isMeantAsJson(text) {
    return /^\s*(\{\s*"|\[\s*["{])/.test(text);
}

export function inWords(text, mistake) {
    const { line, column } = placeOf(text, mistake.at);
    return `Line ${line}, column ${column}: ${mistake.message}`;
}

/** Returns whether to write the text. */
export function mayWrite(text, isJson = isMeantAsJson(text)) {
    const mistake = isJson && text.trim() !== "" ? atOnce(checking(text)) : null;
    return !mistake || confirm(`The data is not valid JSON. ${inWords(text, mistake)}.\n\nSave anyway?`);
}
