// Edits a znode's data as text. It is saved only if nobody else has changed it since.

import { send } from "../api.js";
import { button, element } from "../dom.js";
import { CodeField } from "../code/field.js";
import { findIn } from "../code/find.js";
import { checking, formatting, placeAfterFormatting, placeOf } from "../json_text.js";
import { notice } from "../notices.js";
import { inSteps } from "../steps.js";
import { bestForm, fromBase64, textOf, toBase64 } from "./bytes.js";
import { showConflict, showTrouble } from "./conflict.js";
import { draftOf, dropDraft, keepDraft } from "./drafts.js";
import { inWords, isMeantAsJson, mayWrite } from "./mistake.js";
import { pack, readZnode } from "./packed.js";

/**
 * Returns the card. `found`: see `read_znode`; null if the znode is deleted, and only its draft is left. `done`
 * is called when the user has finished.
 */
export function editorCard(path, found, done) {
    const draft = draftOf(path);
    let base = draft?.base ?? found; // what the text was written over
    const before = textOf(fromBase64(base.data));
    let isSaving = false;
    let isBlocked = false; // somebody else has changed the znode: only the buttons of the conflict write
    const end = lineEnd(before);
    const field = new CodeField("Data", changed);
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
                findIn(field),
                format,
                button("Cancel", { onclick: cancel }),
                save,
            ),
        ),
        conflict,
        field.box,
        hint, // below the text, which stays in its place when a mistake comes and goes
    );
    field.isJson = bestForm(before) === "json";
    field.text = before;
    let unchanged = field.text;
    if (draft) {
        field.text = draft.text;
        keepDraft(path, { base, text: field.text });
    }

    function changed() {
        if (field.text === unchanged) dropDraft(path);
        else keepDraft(path, { base, text: field.text });
        examine();
    }

    /** Tells where the JSON is wrong. Other texts are not called so. */
    async function examine() {
        const text = field.text;
        const mistake = await inSteps(checking(text), () => field.text === text);
        if (mistake === undefined) return;
        field.isJson ||= isMeantAsJson(text) || (mistake === null && /^\s*[[{]/.test(text));
        format.hidden = mistake !== null || !field.isJson;
        const isWrong = mistake !== null && field.isJson && text.trim() !== "";
        if (isWrong) {
            const { line } = placeOf(text, mistake.at);
            const goTo = () => show(text, mistake.at);
            hint.replaceChildren(
                element(
                    "button",
                    { type: "button", class: "link bad", onclick: goTo },
                    inWords(text, mistake),
                ),
            );
            field.mark(line - 1);
        } else {
            hint.textContent =
                end === null ? "The data has mixed line endings. Saving normalizes them." : "";
            field.mark(-1);
        }
    }

    /** Puts the caret at a place in the text. */
    function show(text, at) {
        const { line, column } = placeOf(text, at);
        field.goTo({ line: line - 1, column: column - 1 });
    }

    async function reformat() {
        const text = field.text;
        const formatted = await inSteps(formatting(text), () => field.text === text);
        if (formatted !== undefined && formatted !== text)
            field.rewrite(formatted, placeAfterFormatting(text, field.caret, formatted));
        field.focus();
    }

    function check() {
        save.setAttribute("aria-disabled", isBlocked || isSaving); // `disabled` would cost it the focus
    }

    /** While a conflict is open, it shows that instead. */
    function trySaving() {
        if (isBlocked) conflict.scrollIntoView({ block: "nearest" });
        else if (field.text === unchanged) finish();
        else store();
    }

    /** The second half of a double-click on "Edit" comes here, since "Save" appears in its place. */
    function saveByClick({ detail }) {
        if (detail < 2) trySaving();
    }

    function finish() {
        // The user may have left while it was saved, come back, and written something else.
        if (draftOf(path)?.text === field.text) dropDraft(path);
        done();
    }

    function cancel() {
        if (field.text === unchanged || confirm("Discard your changes?")) finish();
    }

    /** Writes the text over `over`, a state of the znode that the user has seen; null if it is deleted. */
    async function store(over = base) {
        if (isSaving || !mayWrite(field.text, field.isJson)) return;
        isSaving = true;
        field.input.readOnly = over === null;
        check();
        const text = field.text;
        try {
            const stat = await write(over);
            notice(over === null ? `Created ${path}` : `Saved as version ${stat.version}`);
            if (field.text === text) return finish();
            base = { ...over, stat, data: encoded(text) }; // the user has written on meanwhile
            unchanged = text;
            free();
            changed();
        } catch (error) {
            if (["bad_version", "no_node", "node_exists"].includes(error.kind)) await compare();
            else notice(error.message, "bad");
        } finally {
            isSaving = field.input.readOnly = false;
            check();
        }
    }

    /** Returns the new Stat, if the znode was there. */
    async function write(over) {
        const text = encoded(field.text);
        const data = base.packed ? await pack(text) : text;
        const { stat } =
            over === null
                ? await send("POST", "znode", { path, data, acl: base.acl })
                : await send("PUT", "znode", {
                      path,
                      version: over.stat.version,
                      czxid: over.stat.czxid,
                      data,
                  });
        return stat;
    }

    function encoded(text) {
        return toBase64(new TextEncoder().encode(text.replaceAll("\n", end ?? "\n")));
    }

    /** Shows what somebody else has done. */
    async function compare() {
        isBlocked = true;
        check();
        let now = null;
        try {
            now = await readZnode(path);
        } catch (error) {
            if (error.kind !== "no_node")
                return conflict.replaceChildren(showTrouble(error.message, () => compare()));
        }
        if (now?.data === encoded(field.text)) return finish(); // the answer to our own change was lost
        if (now?.data === base.data) {
            base = now; // it was changed, and changed back
            return free();
        }
        const canWrite = now === null ? canCreateAgain(base) : now.stat !== null;
        conflict.replaceChildren(showConflict(now, field.text, finish, canWrite && (() => store(now))));
        conflict.scrollIntoView({ block: "nearest" });
    }

    function free() {
        isBlocked = false;
        conflict.replaceChildren();
        check();
    }

    /** `stat` is null for a deleted znode. While it is being saved, the change is our own. */
    function changedElsewhere(stat) {
        if (!isSaving && (isBlocked || stat?.mzxid !== base.stat.mzxid)) compare();
    }

    /**
     * Called when the card is in the page. `typed` is what the user has typed since asking for the editor; null
     * if it opens by itself. The caret goes to `place` in the data.
     */
    function begin(typed, place) {
        if (typed) field.append(typed);
        if (typed !== null) field.focus();
        if (place) show(before, place);
        if (found === null || found.stat.mzxid !== base.stat.mzxid) compare();
    }

    examine();
    return { card, begin, trySaving, changedElsewhere };
}

/** A text field has only \n. Returns how all lines end in the znode; null if they differ. */
function lineEnd(text) {
    if (!text.includes("\r")) return "\n";
    return /(^|[^\r])\n|\r(?!\n)/.test(text) ? null : "\r\n";
}

/**
 * An ephemeral znode belongs to a program. And without its whole ACL, a new one would be open to others, or
 * closed to its owners: servers send "x" instead of a password's hash to those who may not change it.
 */
function canCreateAgain({ acl, stat }) {
    return stat.session === null && acl !== null && !acl.some(({ id }) => id.endsWith(":x"));
}
