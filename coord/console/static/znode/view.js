// The view of one znode, with its path, data, children, Stat and ACL. It rereads the znode when it changes.

import { nameOf } from "../routes.js";
import { button, element } from "../dom.js";
import { saveFile } from "../files.js";
import { icon } from "../icons.js";
import { live } from "../live.js";
import { menu } from "../menu.js";
import { isDialogOpen } from "../modal.js";
import { notice, reportError } from "../notices.js";
import { remember } from "../recent.js";
import { aclCard } from "./acl.js";
import { openAclEditor } from "./acl_editor.js";
import { fromBase64, textOf } from "./bytes.js";
import { openCreate } from "./create.js";
import { ChildrenCard } from "./children.js";
import { dataCard } from "./data.js";
import { draftOf, keepDraft, setDraftAcl } from "./drafts.js";
import { editorCard } from "./editor.js";
import { statCard, summary } from "./stat.js";
import { heading } from "./heading.js";
import { readZnode } from "./gzip.js";
import { openRemove } from "./remove.js";
import { openCopy } from "./copy.js";
import { openExport, openImport } from "./subtrees.js";
import { permissionDenied, readError } from "./read_errors.js";
import { openUpload } from "./upload.js";
import { openVersions } from "./versions.js";

const BINARY_DATA_MESSAGE = "This znode holds binary data, which cannot be edited here. Upload a file to replace it.";
const READ_DELAY = 90; // ms: moving through the tree by keyboard must not read every znode

export class ZnodeView {
    /** The argument is the response of /api/console. */
    constructor({ writable, user, scheme, has_archive }) {
        Object.assign(this, { writable, user, scheme, hasArchive: has_archive });
        this.container = element("section", { class: "znode", tabindex: -1, "aria-label": "Znode" });
        this.reset();
        addEventListener("znode-key", ({ detail }) => this.onShortcut(detail));
        addEventListener("keydown", (event) => this.onSaveShortcut(event));
        live.addEventListener("znode", ({ detail }) => this.onZnodeChange(detail));
        live.addEventListener("acl", ({ detail }) => this.onAclChange(detail));
        live.addEventListener(
            "state",
            ({ detail }) => detail.kind === "good" && this.container.querySelector(".again")?.click(),
        );
    }

    /**
     * Resets the state for another znode. `znode` is the response of /api/znode, and `parts` are the elements that
     * show it. While it is loading, `earlyInput` collects what the user types, and `pendingAction` is the action to
     * run afterwards.
     */
    reset(path = null) {
        Object.assign(this, {
            path,
            znode: null,
            parts: null,
            editor: null,
            earlyInput: null,
            pendingAction: null,
            children: null,
            format: null,
            isMissing: false,
            earlyChanges: {}, // the live events that arrived before the znode
        });
    }

    show(path) {
        if (path === this.path) return;
        if (draftOf(this.path)) notice(`Your unsaved changes to ${this.path} are kept as a draft in this tab.`);
        this.reset(path);
        this.container.inert = true; // the buttons still belong to the previous znode
        live.watch("znode", [path]);
        live.watchAcl(path);
        live.watch("children", []);
        clearTimeout(this.timer);
        this.timer = setTimeout(() => this.read(), READ_DELAY);
    }

    /** Reads the znode again, and draws what has changed. */
    async read() {
        this.reading?.abort();
        this.reading = new AbortController();
        const path = this.path;
        this.container.setAttribute("aria-busy", "true");
        try {
            const before = this.znode;
            const znode = await readZnode(path, this.reading.signal);
            if (path !== this.path) return; // the user has navigated, and another read follows
            this.container.inert = false;
            this.znode = znode;
            remember(path);
            setDraftAcl(path, znode.acl);
            if (znode.stat) this.draw(before?.stat);
            else this.showUnreadable();
            this.applyEarlyChanges();
        } catch (error) {
            if (error.name === "AbortError" || path !== this.path) return;
            this.container.inert = false;
            if (!this.editor) this.showReadError(error); // the editor reports a deletion itself
        }
        this.container.removeAttribute("aria-busy");
    }

    showReadError(error) {
        this.znode = null;
        this.showError(
            readError(error, this.path, () => this.read(), this.hasArchive && (() => this.openVersions())),
            error.kind === "no_node",
        );
    }

    /** A user who may not read the znode may still be allowed to read and change its ACL. */
    showUnreadable() {
        this.showError(permissionDenied(this.user, this.scheme));
        if (this.znode.acl) this.container.append(this.aclPart());
    }

    showError(message, isMissing = false) {
        this.isMissing = isMissing;
        this.parts = this.editor = null;
        this.container.replaceChildren(heading(this.path), message);
        // The znode is gone, but its draft still exists.
        if (isMissing && this.writable && draftOf(this.path)) this.edit(null, message);
    }

    onZnodeChange({ path, stat }) {
        this.children?.onZnodeChange({ path, stat });
        if (path !== this.path) return;
        this.editor?.changedElsewhere(stat);
        if (this.isMissing && stat) this.read(); // it was created again
        if (!this.znode) {
            this.earlyChanges.znode = { path, stat };
            return;
        }
        const { mzxid, aversion, pzxid } = this.znode.stat ?? {};
        if (!stat || stat.mzxid !== mzxid || stat.aversion !== aversion || stat.pzxid !== pzxid) this.read();
    }

    onAclChange({ path, version }) {
        if (path !== this.path) return;
        if (!this.znode) this.earlyChanges.acl = { path, version };
        else if (version !== (this.znode.acl_stat?.aversion ?? null)) this.read();
    }

    /** An event that has overtaken the response may be newer than that response. */
    applyEarlyChanges() {
        const { znode, acl } = this.earlyChanges;
        this.earlyChanges = {};
        if (znode) this.onZnodeChange(znode);
        if (acl) this.onAclChange(acl);
    }

    /** `before` is the Stat that is currently shown. Unchanged parts keep their selection and scroll position. */
    draw(before) {
        const { path, stat } = this.znode;
        const old = this.parts;
        this.isMissing = false;
        const isNew = (field) => !old || before?.czxid !== stat.czxid || before[field] !== stat[field];
        const parts = {
            summary: summary(stat, this.znode.compressed),
            data: isNew("mzxid") ? this.dataPart() : old.data,
            children: isNew("pzxid") ? this.childrenPart() : old.children,
            stat: statCard(stat),
            acl: isNew("aversion") ? this.aclPart() : old.acl,
        };
        this.parts = parts;
        if (isNew("aversion")) this.editor?.setAcl(this.znode.acl);
        if (!old) {
            const cards = element("div", { class: "cards" }, parts.stat, parts.acl);
            const above = [heading(path, this.actions()), parts.summary];
            if (this.editor) return this.surroundEditor(above, [parts.children, cards]);
            this.container.replaceChildren(...above, parts.data, parts.children, cards);
            if (this.earlyInput && this.canEdit) this.edit(this.earlyInput.value);
            else if (this.earlyInput) notice(BINARY_DATA_MESSAGE, "bad");
            else if (this.writable && draftOf(path)) this.edit(null);
            this.earlyInput = null;
            this.pendingAction?.();
            this.pendingAction = null;
            return;
        }
        for (const name of Object.keys(parts))
            if (old[name] !== parts[name]) old[name].replaceWith(parts[name]);
        if (old.data !== parts.data) parts.data.classList.add("flash");
    }

    /** Draws a znode that was missing, without moving the editor of its draft, which would lose the focus. */
    surroundEditor(above, below) {
        this.container.firstElementChild.replaceWith(...above);
        this.container.append(...below);
    }

    aclPart() {
        return aclCard(this.znode.acl, this.writable && (() => this.editAcl()));
    }

    /** Returns the data card, in the format that the user has chosen for this znode. */
    dataPart() {
        const bytes = fromBase64(this.znode.data);
        this.canEdit = this.writable && textOf(bytes) !== null;
        const { compressed } = this.znode;
        return dataCard(bytes, {
            save: () => saveFile(nameOf(this.path), compressed ? fromBase64(compressed) : bytes),
            edit: this.canEdit && ((offset) => this.edit("", this.parts.data, offset)),
            upload: this.writable && (() => openUpload(this.znode).catch(reportError)),
            format: this.format,
            onFormatChange: (format) => (this.format = format),
        });
    }

    /** Reuses the card when the children change, so that its filter text is kept. */
    childrenPart() {
        const { path, stat } = this.znode;
        if (stat.children === 0) this.children = null;
        else if (this.children) this.children.readSoon();
        else this.children = new ChildrenCard(path, this.writable);
        return this.children?.card ?? element("div", { hidden: true });
    }

    actions() {
        const { path, writable } = this;
        const isRoot = path === "/";
        const isDeletable = this.isDeletable();
        return [
            writable &&
                button(
                    "New",
                    { title: "Create a child znode", onclick: () => openCreate(path, this.user) },
                    icon("plus"),
                ),
            writable && button("Delete", { disabled: !isDeletable, onclick: () => this.remove() }, icon("trash")),
            menu("More", [
                writable && !isRoot && ["Copy …", () => openCopy(this.znode, false)],
                writable && isDeletable && ["Move or rename …", () => openCopy(this.znode, true)],
                writable && this.znode.acl && ["Change the ACL …", () => this.editAcl()],
                this.hasArchive && ["Earlier versions …", () => this.openVersions()],
                ["Export", () => openExport(path)],
                writable && ["Import …", () => openImport().catch(reportError)],
            ]),
        ];
    }

    /** Deletes the selected children or, if none is selected, the znode itself. */
    remove() {
        if (this.children?.selected.size) this.children.remove();
        else if (this.isDeletable()) openRemove(this.znode).catch(reportError);
    }

    isDeletable() {
        return this.path !== "/" && !this.znode.is_built_in;
    }

    editAcl() {
        const stat = this.znode.stat ?? this.znode.acl_stat;
        openAclEditor({ ...this.znode, stat }, this.user, () => this.read());
    }

    openVersions() {
        const { path, znode } = this;
        const editVersion = (text, { acl }) => {
            // A deleted znode is recreated with its former ACL.
            const base = znode ?? { data: "", acl, stat: { session: null } };
            keepDraft(path, { base, acl: (this.znode ?? base).acl, text });
            if (this.path === path)
                this.edit("", this.editor?.card ?? this.parts?.data ?? this.container.lastElementChild);
        };
        openVersions(path, znode, this.writable && editVersion);
    }

    /** Replaces `part` with the editor. See `begin` in editor.js for `typed` and `offset`. */
    edit(typed = "", part = this.parts.data, offset = 0) {
        const editor = editorCard(this.path, this.znode, () => {
            if (this.editor !== editor) return; // the save finished after the user had navigated away
            if (this.parts) editor.card.replaceWith(this.parts.data);
            this.editor = null;
            this.read();
        });
        this.editor = editor;
        part.replaceWith(editor.card);
        editor.begin(typed, offset);
    }

    /** Handles Ctrl-S wherever the focus is, because the browser would otherwise offer to save the page. */
    onSaveShortcut(event) {
        const isSaving = (event.ctrlKey || event.metaKey) && event.key.toLowerCase() === "s";
        if (!isSaving || !this.container.isConnected || isDialogOpen()) return;
        if (!this.editor && !this.earlyInput) return;
        event.preventDefault();
        if (this.earlyInput) this.pendingAction = () => this.editor?.trySaving();
        else this.editor.trySaving();
    }

    /** Handles a keyboard shortcut, which may arrive before the znode has loaded. */
    onShortcut(key) {
        if (!this.container.isConnected || this.earlyInput) return;
        const { path, writable } = this;
        const actions = {
            m: () => this.container.querySelector(".menu-button")?.click(),
            e: writable && (() => this.editSoon()),
            n: writable && (() => openCreate(path, this.user)),
            Delete: writable && (() => this.remove()),
        };
        const isEarly = this.container.inert && (key === "m" || key === "Delete");
        if (!actions[key]) return;
        if (isEarly) this.pendingAction = actions[key];
        else if (this.znode?.stat || this.container.inert) actions[key]();
    }

    /** Opens the editor. If the znode is still loading, what the user types is appended to its data later. */
    editSoon() {
        if (this.editor) return;
        if (!this.container.inert) return this.canEdit ? this.edit() : notice(BINARY_DATA_MESSAGE, "bad");
        this.earlyInput = element("textarea", { "aria-label": "Data", placeholder: "Loading …" });
        this.parts = null;
        this.container.replaceChildren(
            heading(this.path),
            element("section", { class: "card editor" }, this.earlyInput),
        );
        this.container.inert = false;
        this.earlyInput.focus();
    }
}
