// The confirmation dialog for forcibly releasing a lock, which deletes the holder's znode.

import { send } from "../api.js";
import { openDialog } from "../dialog.js";
import { element } from "../dom.js";
import { notice } from "../notices.js";
import { timeAgo } from "../format.js";

/** The second argument is one of the `holders` in the response of /api/lock. */
export function openRelease(lock, { path, who, owner, since_ms, session, token_str }) {
    const content = [
        element(
            "p",
            {},
            element("strong", {}, who),
            owner && owner !== who ? ` (${owner}) holds ` : " holds ",
            element("strong", { class: "mono" }, lock),
            " in session ",
            element("code", {}, session),
            ". It requested the lock ",
            timeAgo(since_ms),
            ".",
        ),
        element(
            "p",
            {},
            "This deletes only this holder's znode. It does not stop the holder, which may keep working " +
                "while another client gets the lock, so make sure that it has exited.",
        ),
    ];
    openDialog("Release this lock?", content, {
        text: "Release lock",
        kind: "bad",
        run: async () => {
            await send("DELETE", "lock", { path: lock, holder: path, czxid: token_str });
            notice(`Released ${lock}`);
        },
    });
}
