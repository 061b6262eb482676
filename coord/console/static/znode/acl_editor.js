// The dialog that edits a znode's ACL.

import { runLongWrite } from "../api.js";
import { checkbox, openDialog } from "../dialog.js";
import { button, element } from "../dom.js";
import { icon } from "../icons.js";
import { notice } from "../notices.js";
import { PERMISSIONS } from "./acl.js";

// The label for each of ZooKeeper's ACL schemes.
const SCHEME_LABELS = {
    world: "Everyone",
    auth: "Me",
    digest: "User",
    ip: "Address",
    sasl: "SASL user",
    x509: "Certificate",
};

/**
 * The first argument is the response of /api/znode. `user` is the logged-in user, or null. `done` is called after an
 * attempt to save.
 */
export function openAclEditor({ path, acl, stat }, user, done) {
    const rows = element("div", { class: "entries" });
    const warning = element("p", { class: "soft" });
    const entries = new Map(); // row -> function that returns the entry

    function add(entry) {
        const { row, value } = entryRow(entry, user, () => (row.remove(), entries.delete(row), updateWarning()));
        entries.set(row, value);
        rows.append(row);
        return row;
    }

    function updateWarning() {
        const anyAdmin = [...entries.values()].some((value) => value().perms.includes("a"));
        warning.textContent = anyAdmin
            ? ""
            : "Only the superuser will be able to change this ACL again.";
    }

    acl.forEach(add);
    rows.addEventListener("input", updateWarning);
    const addButton = button(
        "Add",
        { onclick: () => add({ scheme: "digest", id: "", perms: "r" }).querySelector("input").focus() },
        icon("plus"),
    );
    const recursive = element("input");
    const content = [
        element("p", { class: "mono" }, path),
        rows,
        addButton,
        stat.children > 0 && checkbox("Apply to all descendants", recursive),
        warning,
    ];
    openDialog("Change the ACL", content, {
        text: "Save",
        isLong: true,
        run: async (onProgress, signal) => {
            const changed = [...entries.values()].map((value) => value());
            const unnamed = changed.find(({ scheme, id }) => !id && scheme !== "auth");
            if (unnamed) throw new Error(`${SCHEME_LABELS[unnamed.scheme] ?? unnamed.scheme} needs a name.`);
            const withoutPassword = changed.find(({ password }) => password === "");
            if (withoutPassword) throw new Error(`The user ${withoutPassword.id} needs a password.`);
            const fields = { path, version: stat.aversion, czxid: stat.czxid, acl: changed, below: recursive.checked };
            try {
                await save(fields, onProgress, signal);
                notice(`Changed the ACL of ${path}${recursive.checked ? " and its descendants" : ""}`);
            } finally {
                done(); // even a failed attempt may have changed some ACLs, and no event reports that
            }
        },
    });
}

async function save(fields, onProgress, signal) {
    try {
        await runLongWrite("PUT", "acl", fields, onProgress, signal);
    } catch (error) {
        if (error.kind === "bad_version")
            throw new Error("Another client has changed the ACL. Close this dialog and review the change.");
        if (error.kind !== "locks_out" || !confirm(`${error.message}\n\nSave anyway?`)) throw error;
        await runLongWrite("PUT", "acl", { ...fields, even_without_me: true }, onProgress, signal);
    }
}

function entryRow({ scheme, id, perms }, user, remove) {
    const schemes = { ...SCHEME_LABELS, ...(scheme in SCHEME_LABELS ? {} : { [scheme]: scheme }) };
    if (user === null) delete schemes.auth;
    // The id of a digest user is the name and a password hash. The id "anyone" of the world scheme is not shown.
    const displayName = scheme === "digest" ? id.split(":")[0] : scheme === "world" ? "" : id;
    const kind = element(
        "select",
        { "aria-label": "Who", onchange: updateFields },
        Object.entries(schemes).map(([value, text]) =>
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
    const showPassword = button(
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
    name.value = displayName;

    /** Returns whether the row still names the original user, whose password hash is known. */
    function isSameUser() {
        return kind.value === scheme && name.value === displayName && id.includes(":");
    }

    function updateFields() {
        name.hidden = ["world", "auth"].includes(kind.value);
        password.hidden = showPassword.hidden = kind.value !== "digest";
        password.placeholder = isSameUser() ? "unchanged" : "Password";
        name.placeholder = { ip: "10.0.0.0/8", x509: "CN=…" }[kind.value] ?? "Name";
    }

    const row = element(
        "fieldset",
        { class: "entry" },
        element(
            "div",
            { class: "entry-identity" },
            kind,
            name,
            password,
            showPassword,
            button("", { class: "icon-button", "aria-label": "Remove", onclick: remove }, icon("trash")),
        ),
        element("div", { class: "entry-permissions" }, boxes),
    );
    name.addEventListener("input", updateFields);
    updateFields();
    function value() {
        const letters = [...row.querySelectorAll("input:checked")].map((box) => box.value).join("");
        const entry = { scheme: kind.value, id: name.value, perms: letters };
        if (kind.value === "world") return { ...entry, id: "anyone" };
        if (kind.value === "auth") return { ...entry, id: "" };
        if (kind.value !== "digest") return entry;
        return isSameUser() && !password.value ? { ...entry, id } : { ...entry, password: password.value };
    }

    return { row, value };
}
