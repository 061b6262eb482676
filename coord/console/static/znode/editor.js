// The editor for a znode's data. A save succeeds only if no other client has changed the znode in the meantime.

import { send } from "../api.js";
import { button, element } from "../dom.js";
import { CodeField } from "../code/field.js";
import { findInput } from "../code/find.js";
import { checkJson, formatJson, offsetAfterFormatting, lineAndColumn } from "../json_text.js";
import { notice } from "../notices.js";
import { runSliced } from "../time_slicing.js";
import { defaultFormat, fromBase64, textOf, toBase64 } from "./bytes.js";
import { showConflict, showReadError } from "./conflict.js";
import { draftOf, dropDraft, keepDraft } from "./drafts.js";
import { describeSyntaxError, isMeantAsJson, confirmWrite } from "./json_validation.js";
import { compress, readZnode } from "./gzip.js";

/**
 * Creates the editor. `znode` is the response of /api/znode, or null if the znode was deleted and only its draft is
 * left. `done` is called when the user has finished.
 */
export function editorCard(path, znode, done) {
    const draft = draftOf(path);
    let base = draft?.base ?? znode; // the state of the znode that the edit started from
    let { acl } = draft ?? znode; // see drafts.js
    const originalText = textOf(fromBase64(base.data));
    let isSaving = false;
    let hasConflict = false; // if true, only the buttons of the conflict warning can save
    const lineEnding = lineEnd(originalText);
    const field = new CodeField("Data", onChange);
    const hint = element("span", { class: "editor-hint", role: "status" });
    const format = button("Format", { onclick: () => reformat(), hidden: true });
    const save = button("Save", { class: "button button-main", onclick: saveByClick });
    const conflict = element("div");
    const card = element(
        "section",
        {
            class: "card editor",
            onkeydown: (event) => event.key === "Escape" && !event.defaultPrevented && cancel(),
        },
        element(
            "div",
            { class: "card-head" },
            element("h2", {}, "Edit data"),
            element(
                "div",
                { class: "card-tools" },
                findInput(field),
                format,
                button("Cancel", { onclick: cancel }),
                save,
            ),
        ),
        conflict,
        field.container,
        hint, // below the text, so that an error message does not move the text
    );
    field.isJson = defaultFormat(originalText) === "json";
    field.text = originalText;
    let savedText = field.text;
    if (draft) {
        field.text = draft.text;
        keepDraft(path, { base, acl, text: field.text });
    }

    function onChange() {
        if (field.text === savedText) dropDraft(path);
        else keepDraft(path, { base, acl, text: field.text });
        validate();
    }

    /** Shows the first syntax error, but only if the text is meant to be JSON. */
    async function validate() {
        const text = field.text;
        const syntaxError = await runSliced(checkJson(text), () => field.text === text);
        if (syntaxError === undefined) return;
        field.isJson ||= isMeantAsJson(text) || (syntaxError === null && /^\s*[[{]/.test(text));
        format.hidden = syntaxError !== null || !field.isJson;
        const showsError = syntaxError !== null && field.isJson && text.trim() !== "";
        if (showsError) {
            const { line } = lineAndColumn(text, syntaxError.offset);
            const goTo = () => moveCaret(text, syntaxError.offset);
            hint.replaceChildren(
                element(
                    "button",
                    { type: "button", class: "link bad", onclick: goTo },
                    describeSyntaxError(text, syntaxError),
                ),
            );
            field.mark(line - 1);
        } else {
            hint.textContent =
                lineEnding === null ? "The data has mixed line endings. Saving normalizes them." : "";
            field.mark(-1);
        }
    }

    /** Moves the caret to an offset in the text. */
    function moveCaret(text, offset) {
        const { line, column } = lineAndColumn(text, offset);
        field.goTo({ line: line - 1, column: column - 1 });
    }

    async function reformat() {
        const text = field.text;
        const formatted = await runSliced(formatJson(text), () => field.text === text);
        if (formatted !== undefined && formatted !== text)
            field.rewrite(formatted, offsetAfterFormatting(text, field.caret, formatted));
        field.focus();
    }

    function updateSaveButton() {
        save.setAttribute("aria-disabled", hasConflict || isSaving); // `disabled` would remove the focus
    }

    /** Saves the text, or scrolls to the conflict warning if there is one. */
    function trySaving() {
        if (hasConflict) conflict.scrollIntoView({ block: "nearest" });
        else if (field.text === savedText) finish();
        else store();
    }

    /** Ignores the second click of a double click on "Edit", because "Save" appears in the same place. */
    function saveByClick({ detail }) {
        if (detail < 2) trySaving();
    }

    function finish() {
        // During the save, the user may have left, returned and started another draft.
        if (draftOf(path)?.text === field.text) dropDraft(path);
        done();
    }

    function cancel() {
        if (field.text === savedText || confirm("Discard your changes?")) finish();
    }

    /** Saves the text if the znode is still in the state `expected`, which is null for a deleted znode. */
    async function store(expected = base) {
        if (isSaving || !confirmWrite(field.text, field.isJson)) return;
        isSaving = true;
        field.input.readOnly = expected === null;
        updateSaveButton();
        const text = field.text;
        try {
            const stat = await write(expected);
            notice(expected === null ? `Created ${path}` : `Saved as version ${stat.version}`);
            if (field.text === text) return finish();
            base = { ...expected, stat, data: encoded(text) }; // the user kept typing during the save
            savedText = text;
            clearConflict();
            onChange();
        } catch (error) {
            if (["bad_version", "no_node", "node_exists"].includes(error.kind)) await checkConflict();
            else notice(error.message, "bad");
        } finally {
            isSaving = field.input.readOnly = false;
            updateSaveButton();
        }
    }

    /**
     * Updates the znode and returns its new Stat, or recreates the znode if `expected` is null. The text is compressed
     * if the data that it replaces is.
     */
    async function write(expected) {
        const text = encoded(field.text);
        const data = (expected ?? base).compressed ? await compress(text) : text;
        const { stat } =
            expected === null
                ? await send("POST", "znode", { path, data, acl })
                : await send("PUT", "znode", {
                      path,
                      version: expected.stat.version,
                      czxid: expected.stat.czxid,
                      data,
                  });
        return stat;
    }

    function encoded(text) {
        return toBase64(new TextEncoder().encode(text.replaceAll("\n", lineEnding ?? "\n")));
    }

    /** Rereads the znode, and shows the conflict warning if another client has changed it. */
    async function checkConflict() {
        hasConflict = true;
        updateSaveButton();
        let current = null;
        try {
            current = await readZnode(path);
        } catch (error) {
            if (error.kind !== "no_node")
                return conflict.replaceChildren(showReadError(error.message, () => checkConflict()));
        }
        if (current?.data === encoded(field.text)) return finish(); // our own write succeeded, but its response was lost
        if (current?.data === base.data) {
            base = current; // it was changed, and changed back
            return clearConflict();
        }
        const canWrite = current === null ? canCreateAgain(base.stat, acl) : current.stat !== null;
        conflict.replaceChildren(showConflict(current, field.text, finish, canWrite && (() => store(current))));
        conflict.scrollIntoView({ block: "nearest" });
    }

    function clearConflict() {
        hasConflict = false;
        conflict.replaceChildren();
        updateSaveButton();
    }

    /** Handles a live update. `stat` is null for a deleted znode. A change during a save is our own. */
    function changedElsewhere(stat) {
        if (!isSaving && (hasConflict || stat?.mzxid !== base.stat.mzxid)) checkConflict();
    }

    /** Called when the page shows another ACL, which decides whether the znode can be recreated. */
    function setAcl(shown) {
        acl = shown;
        if (hasConflict && !isSaving) checkConflict();
    }

    /**
     * Called once the card is in the DOM. `typed` is what the user has typed since requesting the editor, or null if
     * the editor opens by itself. The caret moves to `offset` in the data.
     */
    function begin(typed, offset) {
        if (typed) field.append(typed);
        if (typed !== null) field.focus();
        if (offset) moveCaret(originalText, offset);
        if (znode === null || znode.stat.mzxid !== base.stat.mzxid) checkConflict();
    }

    validate();
    return { card, begin, trySaving, changedElsewhere, setAcl };
}

/** Returns the line ending of the znode's text, or null if it is mixed. The editor itself uses only "\n". */
function lineEnd(text) {
    if (!text.includes("\r")) return "\n";
    return /(^|[^\r])\n|\r(?!\n)/.test(text) ? null : "\r\n";
}

/**
 * Returns whether a deleted znode can be recreated. An ephemeral znode cannot, because it belongs to a session. The
 * complete ACL is also required, or the new znode would be open to others or closed to its owners. A server sends "x"
 * instead of a password hash to users who lack the admin permission.
 */
function canCreateAgain(stat, acl) {
    return stat.session === null && acl !== null && !acl.some(({ id }) => id.endsWith(":x"));
}
