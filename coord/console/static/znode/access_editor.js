// Changes who may do what with a znode.

import { work } from "../api.js";
import { check, openDialog } from "../dialog.js";
import { button, element } from "../dom.js";
import { icon } from "../icons.js";
import { notice } from "../notices.js";
import { PERMISSIONS } from "./access.js";

// What people mean, and ZooKeeper's scheme for it.
const KINDS = {
    world: "Everyone",
    auth: "Me",
    digest: "User",
    ip: "Address",
    sasl: "SASL user",
    x509: "Certificate",
};

/** The first argument: see `read_znode`. `user` is logged in, or null. `done` is called after a change. */
export function openAccess({ path, acl, stat }, user, done) {
    const rows = element("div", { class: "entries" });
    const warning = element("p", { class: "soft" });
    const entries = new Map(); // row -> function that returns the entry

    function add(entry) {
        const { row, value } = entryRow(entry, user, () => (row.remove(), entries.delete(row), warn()));
        entries.set(row, value);
        rows.append(row);
        return row;
    }

    function warn() {
        const anyAdmin = [...entries.values()].some((value) => value().perms.includes("a"));
        warning.textContent = anyAdmin
            ? ""
            : "Only the superuser will be able to change this ACL again.";
    }

    acl.forEach(add);
    rows.addEventListener("input", warn);
    const more = button(
        "Add",
        { onclick: () => add({ scheme: "digest", id: "", perms: "r" }).querySelector("input").focus() },
        icon("plus"),
    );
    const below = element("input");
    const content = [
        element("p", { class: "mono" }, path),
        rows,
        more,
        stat.children > 0 && check("Apply to all descendants", below),
        warning,
    ];
    openDialog("Change the ACL", content, {
        text: "Save",
        isLong: true,
        run: async (tell, signal) => {
            const changed = [...entries.values()].map((value) => value());
            const nobody = changed.find(({ scheme, id }) => !id && scheme !== "auth");
            if (nobody) throw new Error(`${KINDS[nobody.scheme] ?? nobody.scheme} needs a name.`);
            const open = changed.find(({ password }) => password === "");
            if (open) throw new Error(`The user ${open.id} needs a password.`);
            const fields = { path, version: stat.aversion, acl: changed, below: below.checked };
            try {
                await save(fields, tell, signal);
                notice(`Changed the ACL of ${path}${below.checked ? " and its descendants" : ""}`);
            } finally {
                done(); // a part of it may be changed, and nothing else tells of it
            }
        },
    });
}

async function save(fields, tell, signal) {
    try {
        await work("PUT", "acl", fields, tell, signal);
    } catch (error) {
        if (error.kind === "bad_version")
            throw new Error("Another client has changed the ACL. Close this dialog and review the change.");
        if (error.kind !== "locks_out" || !confirm(`${error.message}\n\nSave anyway?`)) throw error;
        await work("PUT", "acl", { ...fields, even_without_me: true }, tell, signal);
    }
}

function entryRow({ scheme, id, perms }, user, remove) {
    const known = { ...KINDS, ...(scheme in KINDS ? {} : { [scheme]: scheme }) };
    if (user === null) delete known.auth;
    // The id of a digest user is the name and a hash of the password. "anyone" is the name of no user.
    const shown = scheme === "digest" ? id.split(":")[0] : scheme === "world" ? "" : id;
    const kind = element(
        "select",
        { "aria-label": "Who", onchange: fit },
        Object.entries(known).map(([value, text]) =>
            element("option", { value, selected: value === scheme }, text),
        ),
    );
    const name = element("input", { "aria-label": "Name", autocapitalize: "off", spellcheck: "false" });
    const password = element("input", {
        type: "password",
        "aria-label": "Password",
        placeholder: "Password",
        autocomplete: "new-password",
    });
    const show = button(
        "",
        {
            class: "icon-button",
            "aria-label": "Show the password",
            title: "Show the password",
            onclick: () => (password.type = password.type === "text" ? "password" : "text"),
        },
        icon("eye"),
    );
    const boxes = Object.entries(PERMISSIONS).map(([letter, verb]) => {
        const box = element("input", { type: "checkbox", checked: perms.includes(letter), value: letter });
        return element("label", { class: "check" }, box, verb);
    });
    name.value = shown;

    /** Is it still the user whose hash is known? */
    function isSame() {
        return kind.value === scheme && name.value === shown && id.includes(":");
    }

    function fit() {
        name.hidden = ["world", "auth"].includes(kind.value);
        password.hidden = show.hidden = kind.value !== "digest";
        password.placeholder = isSame() ? "unchanged" : "Password";
        name.placeholder = { ip: "10.0.0.0/8", x509: "CN=…" }[kind.value] ?? "Name";
    }

    const row = element(
        "fieldset",
        { class: "entry" },
        element(
            "div",
            { class: "entry-who" },
            kind,
            name,
            password,
            show,
            button("", { class: "icon-button", "aria-label": "Remove", onclick: remove }, icon("trash")),
        ),
        element("div", { class: "entry-may" }, boxes),
    );
    name.addEventListener("input", fit);
    fit();
    function value() {
        const letters = [...row.querySelectorAll("input:checked")].map((box) => box.value).join("");
        const entry = { scheme: kind.value, id: name.value, perms: letters };
        if (kind.value === "world") return { ...entry, id: "anyone" };
        if (kind.value === "auth") return { ...entry, id: "" };
        if (kind.value !== "digest") return entry;
        return isSame() && !password.value ? { ...entry, id } : { ...entry, password: password.value };
    }

    return { row, value };
}
