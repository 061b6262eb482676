// The dialog for a new znode below another one.

import { send } from "../api.js";
import { goTo, join } from "../address.js";
import { check, field, openDialog } from "../dialog.js";
import { element } from "../dom.js";
import { toBase64 } from "./bytes.js";
import { mayWrite } from "./mistake.js";

/** People also paste a whole path. It may not lead elsewhere, since the dialog names the parent. */
function pathOf(parent, name) {
    const start = join(parent, "");
    if (!name.startsWith("/")) return start + name;
    if (name.startsWith(start)) return name;
    throw new Error(`The path must be under ${parent}. Omit the leading slash, or start with ${start}`);
}

/** `user`: who is logged in, or null. */
export function openCreate(parent, user) {
    const name = element("input", {
        autofocus: true,
        autocapitalize: "off",
        autocomplete: "off",
        spellcheck: "false",
    });
    const data = element("textarea", { rows: 5, spellcheck: "false" });
    const [sequential, container, own] = [element("input"), element("input"), element("input")];
    const content = [
        field("Name", name, `Relative to ${parent}. Missing parents are created.`),
        field("Data", data),
        check("Sequential: append a sequence number", sequential),
        check("Container: delete it when its last child is deleted", container),
        user !== null && check(`Restrict access to ${user}`, own),
    ];
    openDialog("New znode", content, {
        text: "Create",
        run: async () => {
            if (!name.value && !sequential.checked) throw new Error("The new znode needs a name.");
            if (!mayWrite(data.value)) throw new Error("The znode was not created.");
            const { path } = await send("POST", "znode", {
                path: pathOf(parent, name.value),
                data: toBase64(new TextEncoder().encode(data.value)),
                kind: container.checked ? "container" : "persistent",
                sequential: sequential.checked,
                own: own.checked,
            });
            return () => goTo("tree", path);
        },
    });
}
