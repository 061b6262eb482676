// Toast notifications for completed actions and errors.

import { element } from "./dom.js";

const DISPLAY_TIME = { good: 4000, bad: 10_000 }; // ms

export function notice(text, kind = "good") {
    const toast = element("div", { class: `notice notice-${kind}`, onclick: () => toast.remove() }, text);
    document.getElementById("notices").append(toast);
    setTimeout(() => toast.remove(), DISPLAY_TIME[kind]);
}

export function reportError(error) {
    if (error.name !== "AbortError") notice(error.message, "bad");
}
