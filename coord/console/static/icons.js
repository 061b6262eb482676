// Icons: SVG paths in a 24 x 24 box, drawn in the current text color.

import { svgElement } from "./dom.js";

const PATHS = {
    back: "M15 6l-6 6 6 6",
    chevron: "M9 6l6 6-6 6",
    clock: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM12 7v5l3 2",
    close: "M6 6l12 12M18 6L6 18",
    copy: "M9 9h11v11H9zM15 5V4H4v11h1",
    download: "M12 4v11M7 10.5l5 5 5-5M5 20h14",
    edit: "M4 20l1-4L16 5l3 3L8 19zM14 7l3 3",
    eye: "M3 12s3.5-6 9-6 9 6 9 6-3.5 6-9 6-9-6-9-6zM12 14.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5z",
    help: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM9.5 9.7a2.5 2.5 0 1 1 3.7 2.1c-.8.5-1.2.9-1.2 1.9M12 16.8h.01",
    key: "M14.5 14a5 5 0 1 0-4.7-3.3L4 16.5V20h3.5v-2H10v-2h1.5l1.3-1.3M15.5 8.5h.01",
    layers: "M12 4l8 4-8 4-8-4zM4 12l8 4 8-4M4 16l8 4 8-4",
    lock: "M8 11V8a4 4 0 0 1 8 0v3M5.5 11h13v9h-13zM12 14.5v2",
    more: "M6 12h.01M12 12h.01M18 12h.01",
    plus: "M12 5v14M5 12h14",
    pulse: "M3 12h4l3-7 4 14 3-7h4",
    search: "M10.5 17a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM15.5 15.5L20 20",
    servers: "M4 5h16v6H4zM4 13h16v6H4zM7.5 8h.01M7.5 16h.01",
    trash: "M5 7h14M10 7V4h4v3M7 7l1 13h8l1-13",
    tree: "M5 4v13h6M5 9h6M13 6.5h6v5h-6zM13 14.5h6v5h-6z",
    upload: "M12 15V4M7 8.5l5-5 5 5M5 20h14",
    user: "M12 12a4 4 0 1 0 0-8 4 4 0 0 0 0 8zM5 20a7 7 0 0 1 14 0",
};

export function icon(name) {
    const path = svgElement("path", { d: PATHS[name] });
    return svgElement("svg", { viewBox: "0 0 24 24", class: "icon", "aria-hidden": "true" }, path);
}

/** Adds an icon to every element that has a `data-icon` attribute. */
export function drawIcons(root) {
    for (const target of root.querySelectorAll("[data-icon]")) target.prepend(icon(target.dataset.icon));
}
