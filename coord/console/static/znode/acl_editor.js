// The dialog that edits a znode's ACL.

import { runLongWrite } from "../api.js";
import { checkbox, NOT_UNDONE, openDialog } from "../dialog.js";
import { button, element } from "../dom.js";
import { count } from "../format.js";
import { icon } from "../icons.js";
import { notice } from "../notices.js";
import { pathList } from "../partial.js";
import { PERMISSIONS } from "./acl.js";
import { describeCount } from "./consequences.js";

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
    const confirmations = new Confirmations();
    const content = [
        element("p", { class: "mono" }, path),
        rows,
        addButton,
        stat.children > 0 && checkbox("Apply to all descendants", recursive),
        warning,
        confirmations.element,
    ];
    openDialog("Change the ACL", content, {
        text: "Save",
        isLong: true,
        onFailure,
        run: async (onProgress, signal) => {
            const changed = [...entries.values()].map((value) => value());
            const unnamed = changed.find(({ scheme, id }) => !id && scheme !== "auth");
            if (unnamed) throw new Error(`${SCHEME_LABELS[unnamed.scheme] ?? unnamed.scheme} needs a name.`);
            const withoutPassword = changed.find(({ password }) => password === "");
            if (withoutPassword) throw new Error(`The user ${withoutPassword.id} needs a password.`);
            const fields = { path, version: stat.aversion, czxid: stat.czxid, acl: changed, below: recursive.checked };
            try {
                const notes = await save(fields, confirmations, onProgress, signal);
                notice(`Changed the ACL of ${path}${recursive.checked ? " and its descendants" : ""}`);
                for (const note of notes) notice(note, "bad");
            } finally {
                done(); // even a failed attempt may have changed some ACLs, and no event reports that
            }
        },
    });
}

/** What the user has agreed to. It applies only as long as the ACL in the form stays the same. */
class Confirmations {
    element = element("div", { class: "dialog-part", hidden: true });
    allowsLockout = false;
    #acl = null;
    #box = null;
    #fingerprints = "";

    /** Returns the request's fields that confirm `acl`. */
    fieldsFor(acl) {
        if (JSON.stringify(acl) !== this.#acl) {
            this.#acl = JSON.stringify(acl);
            this.allowsLockout = false;
            this.#box = null;
            this.element.hidden = true;
        }
        return { even_without_me: this.allowsLockout, overwrite: this.#box?.checked ? this.#fingerprints : "" };
    }

    /** Names the znodes that have a custom ACL. The argument has the details of the API's error. */
    askAboutCustomAcls({ znodes, overwrite }) {
        this.#box = element("input");
        this.#fingerprints = overwrite;
        const text =
            `${count(znodes.total, "znode has", "znodes have")} a custom ACL: ${pathList(znodes)}. ` +
            "Overwriting an ACL cannot be undone, and can expose private data.";
        this.element.replaceChildren(
            element("p", { class: "form-warning", role: "note" }, text),
            checkbox("Overwrite these ACLs", this.#box),
        );
        this.element.hidden = false;
    }
}

/** Returns the server's notes. */
async function save(fields, confirmations, onProgress, signal) {
    const request = { ...fields, ...confirmations.fieldsFor(fields.acl) };
    try {
        return await runLongWrite("PUT", "acl", request, onProgress, signal);
    } catch (error) {
        if (error.kind === "bad_version")
            throw new Error("Another client has changed the ACL. Close this dialog and review the change.");
        if (error.kind === "custom_acls") confirmations.askAboutCustomAcls(error.details);
        if (error.kind !== "locks_out" || !confirm(`${error.message}\n\nSave anyway?`)) throw error;
        confirmations.allowsLockout = true;
        return save(fields, confirmations, onProgress, signal);
    }
}

function onFailure(progress, isFinal) {
    const changed = describeCount(progress, "setting ACLs", "changed");
    if (isFinal) return changed && [NOT_UNDONE, changed];
    return [NOT_UNDONE, changed, "To change the rest, save again."];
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
