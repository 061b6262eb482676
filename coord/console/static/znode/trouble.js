// What is shown in the place of a znode that cannot be read.

import { read } from "../api.js";
import { goTo, parentOf } from "../address.js";
import { button, element } from "../dom.js";
import { icon } from "../icons.js";
import { openLogin } from "../login.js";
import { reportProblem } from "../notices.js";

/** `user` is logged in, or null. ZooKeeper does not say that a password is wrong. */
export function refused(user) {
    const why =
        user === null
            ? "You do not have permission to read this znode. Log in as a user who does."
            : `Either ${user} does not have permission to read this znode, or the password was wrong. ` +
              "ZooKeeper does not reject wrong passwords, so try logging in again.";
    return element(
        "section",
        { class: "card empty" },
        element("p", {}, why),
        button("Log in", { onclick: () => openLogin(null) }, icon("user")),
    );
}

/** `earlier` shows the versions of a deleted znode, if there is an archive. */
export function trouble(error, path, again, earlier) {
    if (error.kind !== "no_node") {
        return element(
            "div",
            { class: "empty" },
            element("p", {}, error.message),
            button("Try again", { class: "button again", onclick: again }),
        );
    }
    const up = button("Go to parent", {
        onclick: () => nearest(path).then((above) => goTo("tree", above), reportProblem),
    });
    return element(
        "div",
        { class: "empty" },
        element("p", {}, "This znode does not exist. It may have been deleted."),
        up,
        earlier && button("Earlier versions", { onclick: earlier }),
    );
}

/** Returns the nearest znode above `path` that is there. */
async function nearest(path) {
    const above = parentOf(path);
    try {
        await read("children", { path: above, count: 0 });
        return above;
    } catch (error) {
        if (error.kind === "no_node") return nearest(above);
        throw error;
    }
}
