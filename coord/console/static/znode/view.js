// One znode: its path, data, details and access. It is read again when it changes.

import { nameOf } from "../address.js";
import { button, element } from "../dom.js";
import { saveFile } from "../files.js";
import { icon } from "../icons.js";
import { live } from "../live.js";
import { menu } from "../menu.js";
import { isDialogOpen } from "../modal.js";
import { notice, reportProblem } from "../notices.js";
import { remember } from "../recent.js";
import { accessCard } from "./access.js";
import { openAccess } from "./access_editor.js";
import { fromBase64, textOf } from "./bytes.js";
import { openCreate } from "./create.js";
import { ChildrenCard } from "./children.js";
import { dataCard } from "./data.js";
import { draftOf, keepDraft } from "./drafts.js";
import { editorCard } from "./editor.js";
import { factsCard, summary } from "./facts.js";
import { heading } from "./heading.js";
import { readZnode } from "./packed.js";
import { openRemove } from "./remove.js";
import { openCopy, openExport, openImport } from "./subtrees.js";
import { refused, trouble } from "./trouble.js";
import { openUpload } from "./upload.js";
import { openVersions } from "./versions.js";

const NO_TEXT = "This znode holds binary data, which cannot be edited here. Upload a file to replace it.";
const WAIT = 90; // ms: whoever runs through the tree by keys does not want each znode

export class ZnodeView {
    /** `facts`: see `Console.describe`. */
    constructor({ writable, user, has_archive }) {
        Object.assign(this, { writable, user, hasArchive: has_archive });
        this.box = element("section", { class: "znode", tabindex: -1, "aria-label": "Znode" });
        this.forget();
        addEventListener("znode-key", ({ detail }) => this.pressed(detail));
        addEventListener("keydown", (event) => this.savesByKey(event));
        live.addEventListener("znode", ({ detail }) => this.changed(detail));
        live.addEventListener(
            "state",
            ({ detail }) => detail.kind === "good" && this.box.querySelector(".again")?.click(),
        );
    }

    /**
     * Begins with another znode. `found`: see `read_znode`; `parts`: the elements that show it; `early`: the
     * field for what is typed before the znode is there; `next`: what to do when it is.
     */
    forget(path = null) {
        Object.assign(this, {
            path,
            found: null,
            parts: null,
            editor: null,
            early: null,
            next: null,
            children: null,
            form: null,
            isMissing: false,
        });
    }

    show(path) {
        if (path === this.path) return;
        if (draftOf(this.path)) notice(`Your unsaved changes to ${this.path} are kept as a draft in this tab.`);
        this.forget(path);
        this.box.inert = true; // its buttons belong to the znode before
        live.watch("znode", [path]);
        live.watch("children", []);
        clearTimeout(this.timer);
        this.timer = setTimeout(() => this.read(), WAIT);
    }

    /** Reads the znode again, and draws what has changed. */
    async read() {
        this.reading?.abort();
        this.reading = new AbortController();
        const path = this.path;
        this.box.setAttribute("aria-busy", "true");
        try {
            const before = this.found;
            const found = await readZnode(path, this.reading.signal);
            if (path !== this.path) return; // the user has gone on, and another reading follows
            this.box.inert = false;
            this.found = found;
            remember(path);
            if (this.found.stat) this.draw(before?.stat);
            else this.fail(refused(this.user));
        } catch (error) {
            if (error.name === "AbortError" || path !== this.path) return;
            this.box.inert = false;
            this.found = null;
            this.fail(
                trouble(error, path, () => this.read(), this.hasArchive && (() => this.openVersions())),
                error.kind === "no_node",
            );
        }
        this.box.removeAttribute("aria-busy");
    }

    fail(why, isMissing = false) {
        this.isMissing = isMissing;
        this.parts = this.editor = null;
        this.box.replaceChildren(heading(this.path), why);
        // The znode is gone, but not what was written for it.
        if (isMissing && this.writable && draftOf(this.path)) this.edit(null, why);
    }

    changed({ path, stat }) {
        this.children?.changed({ path, stat });
        if (path !== this.path) return;
        if (this.editor) return this.editor.changedElsewhere(stat);
        if (this.isMissing && stat) this.read(); // it was created again
        if (!this.found) return;
        const { mzxid, aversion, pzxid } = this.found.stat ?? {};
        if (stat?.mzxid !== mzxid || stat.aversion !== aversion || stat.pzxid !== pzxid) this.read();
    }

    /** `before` is the Stat that is shown. What is the same stays, with its selection and scrolling. */
    draw(before) {
        const { path, stat } = this.found;
        const old = this.parts;
        this.isMissing = false;
        const isNew = (field) => !old || before?.[field] !== stat[field];
        const parts = {
            summary: summary(stat, this.found.packed),
            data: isNew("mzxid") ? this.dataPart() : old.data,
            children: isNew("pzxid") ? this.childrenPart() : old.children,
            facts: factsCard(stat),
            access: isNew("aversion")
                ? accessCard(this.found.acl, this.writable && (() => this.changeAccess()))
                : old.access,
        };
        this.parts = parts;
        if (!old) {
            const cards = element("div", { class: "cards" }, parts.facts, parts.access);
            this.box.replaceChildren(
                heading(path, this.actions()),
                parts.summary,
                parts.data,
                parts.children,
                cards,
            );
            if (this.early && this.canEdit) this.edit(this.early.value);
            else if (this.early) notice(NO_TEXT, "bad");
            else if (this.writable && draftOf(path)) this.edit(null);
            this.early = null;
            this.next?.();
            this.next = null;
            return;
        }
        for (const name of Object.keys(parts))
            if (old[name] !== parts[name]) old[name].replaceWith(parts[name]);
        if (old.data !== parts.data) parts.data.classList.add("flash");
    }

    /** The data, in the form that the user has chosen for this znode. */
    dataPart() {
        const bytes = fromBase64(this.found.data);
        this.canEdit = this.writable && textOf(bytes) !== null;
        const { packed } = this.found;
        return dataCard(bytes, {
            save: () => saveFile(nameOf(this.path), packed ? fromBase64(packed) : bytes),
            edit: this.canEdit && ((place) => this.edit("", this.parts.data, place)),
            upload: this.writable && (() => openUpload(this.found).catch(reportProblem)),
            form: this.form,
            choose: (form) => (this.form = form),
        });
    }

    /** The card stays when the children change, with what is typed into its filter. */
    childrenPart() {
        const { path, stat } = this.found;
        if (stat.children === 0) this.children = null;
        else if (this.children) this.children.readSoon();
        else this.children = new ChildrenCard(path, this.writable);
        return this.children?.card ?? element("div", { hidden: true });
    }

    actions() {
        const { path, writable } = this;
        const isRoot = path === "/";
        return [
            writable &&
                button(
                    "New",
                    { title: "Create a child znode", onclick: () => openCreate(path, this.user) },
                    icon("plus"),
                ),
            writable && button("Delete", { disabled: isRoot, onclick: () => this.remove() }, icon("trash")),
            menu("More", [
                writable && !isRoot && ["Copy …", () => openCopy(path, false)],
                writable && !isRoot && ["Move or rename …", () => openCopy(path, true)],
                writable && this.found.acl && ["Change the ACL …", () => this.changeAccess()],
                this.hasArchive && ["Earlier versions …", () => this.openVersions()],
                ["Export", () => openExport(path)],
                writable && ["Import …", () => openImport(path).catch(reportProblem)],
            ]),
        ];
    }

    /** Deletes the ticked children; without any, the znode itself. */
    remove() {
        if (this.children?.chosen.size) this.children.remove();
        else if (this.path !== "/") openRemove(this.found).catch(reportProblem);
    }

    changeAccess() {
        openAccess(this.found, this.user, () => this.read());
    }

    openVersions() {
        const { path, found } = this;
        const take = (text, { acl }) => {
            // A deleted znode comes back with the access that it had.
            keepDraft(path, { base: found ?? { data: "", acl, stat: { session: null } }, text });
            if (this.path === path && !this.editor)
                this.edit("", this.parts?.data ?? this.box.lastElementChild);
        };
        openVersions(path, found, this.writable && take);
    }

    /** Opens the editor instead of `part`. `typed` and `place`: see `editorCard`. */
    edit(typed = "", part = this.parts.data, place = 0) {
        const editor = editorCard(this.path, this.found, () => {
            if (this.editor !== editor) return; // it was saved while the user has gone on
            if (this.parts) editor.card.replaceWith(this.parts.data);
            this.editor = null;
            this.read();
        });
        this.editor = editor;
        part.replaceWith(editor.card);
        editor.begin(typed, place);
    }

    /** Wherever the focus is: the browser would offer to save the page. */
    savesByKey(event) {
        const isSaving = (event.ctrlKey || event.metaKey) && event.key.toLowerCase() === "s";
        if (!isSaving || !this.box.isConnected || isDialogOpen()) return;
        if (!this.editor && !this.early) return;
        event.preventDefault();
        if (this.early) this.next = () => this.editor?.trySaving();
        else this.editor.trySaving();
    }

    /** A key for the znode, which may come before it does. */
    pressed(key) {
        if (!this.box.isConnected || this.early) return;
        const { path, writable } = this;
        const actions = {
            m: () => this.box.querySelector(".menu-button")?.click(),
            e: writable && (() => this.editSoon()),
            n: writable && (() => openCreate(path, this.user)),
            Delete: writable && (() => this.remove()),
        };
        const isEarly = this.box.inert && (key === "m" || key === "Delete");
        if (!actions[key]) return;
        if (isEarly) this.next = actions[key];
        else if (this.found?.stat || this.box.inert) actions[key]();
    }

    /** The key for it may come before the znode does. What is typed then goes to the end of its data. */
    editSoon() {
        if (this.editor) return;
        if (!this.box.inert) return this.canEdit ? this.edit() : notice(NO_TEXT, "bad");
        this.early = element("textarea", { "aria-label": "Data", placeholder: "Loading …" });
        this.parts = null;
        this.box.replaceChildren(
            heading(this.path),
            element("section", { class: "card editor" }, this.early),
        );
        this.box.inert = false;
        this.early.focus();
    }
}
