// The messages that replace the view of a znode that cannot be read.

import { read } from "../api.js";
import { goTo, parentOf } from "../routes.js";
import { button, element } from "../dom.js";
import { icon } from "../icons.js";
import { openLogin, requiredLoginButton } from "../login.js";
import { reportError } from "../notices.js";

/** `user` and `scheme` describe the login, and are null without one. */
export function permissionDenied(user, scheme) {
    const subject = user === null ? "You do" : `The user ${user} does`;
    const message =
        scheme === "digest"
            ? `Either ${user} does not have permission to read this znode, or the password was wrong. ` +
              "ZooKeeper does not reject wrong digest passwords, so try logging in again."
            : `${subject} not have permission to read this znode. Log in as a user who does.`;
    return element(
        "section",
        { class: "card empty" },
        element("p", {}, message),
        button("Log in", { onclick: () => openLogin(null) }, icon("user")),
    );
}

/** `showVersions` shows the history of a deleted znode, and is falsy if there is no archive. */
export function readError(error, path, retry, showVersions) {
    if (error.kind !== "no_node") {
        return element(
            "div",
            { class: "empty" },
            element("p", {}, error.message),
            error.kind === "auth_failed" && requiredLoginButton(),
            button("Try again", { class: "button again", onclick: retry }),
        );
    }
    const parentButton = button("Go to parent", {
        onclick: () => nearestAncestor(path).then((ancestor) => goTo("tree", ancestor), reportError),
    });
    return element(
        "div",
        { class: "empty" },
        element("p", {}, "This znode does not exist. It may have been deleted."),
        parentButton,
        showVersions && button("Earlier versions", { onclick: showVersions }),
    );
}

/** Returns the nearest ancestor of `path` that exists. */
async function nearestAncestor(path) {
    const ancestor = parentOf(path);
    try {
        await read("children", { path: ancestor, count: 0 });
        return ancestor;
    } catch (error) {
        if (error.kind === "no_node") return nearestAncestor(ancestor);
        throw error;
    }
}
