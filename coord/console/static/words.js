// Numbers, sizes and times as people read them.

import { element } from "./dom.js";

const NUMBER = new Intl.NumberFormat("en");
const UNITS = [
    [86400 * 365, "year"],
    [86400 * 30, "month"],
    [86400, "day"],
    [3600, "hour"],
    [60, "minute"],
];

export function number(value) {
    return NUMBER.format(value);
}

/** "1 child", "1,234 children" */
export function count(value, one, many = `${one}s`) {
    return `${number(value)} ${value === 1 ? one : many}`;
}

export function size(bytes) {
    if (bytes < 1000) return count(bytes, "byte");
    const [unit, name] = bytes < 1000 * 1024 ? [1024, "KiB"] : [1024 * 1024, "MiB"];
    return `${(bytes / unit).toFixed(bytes < 10 * unit ? 1 : 0)} ${name}`;
}

/** "2 hours", "just now" for less than a minute */
export function span(ms) {
    const seconds = Math.max(0, ms / 1000);
    const [unit, name] = UNITS.find(([unit]) => seconds >= unit) ?? [1, "second"];
    return count(Math.floor(seconds / unit), name);
}

function ago(ms) {
    const passed = Date.now() - ms;
    return passed < 60_000 ? "just now" : `${span(passed)} ago`;
}

export function moment(ms) {
    return new Date(ms).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });
}

/** Returns an element that says how long ago it was, and goes on saying it. The root's time is 0. */
export function timeAgo(ms) {
    if (ms === 0) return element("span", {}, "at bootstrap");
    return element(
        "time",
        { datetime: new Date(ms).toISOString(), title: moment(ms), "data-ms": ms },
        ago(ms),
    );
}

/** Returns a note for data that was read once and is not refreshed. */
export function snapshotNote(ms) {
    return element("p", { class: "hint" }, `As of ${moment(ms)}. This list does not update automatically.`);
}

setInterval(() => {
    for (const one of document.querySelectorAll("time[data-ms]"))
        one.textContent = ago(Number(one.dataset.ms));
}, 20_000);
