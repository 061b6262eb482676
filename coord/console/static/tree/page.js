// The view "Tree": the tree on one side, the chosen znode on the other. A narrow screen shows one of them.

import { element } from "../dom.js";
import { live } from "../live.js";
import { reportProblem } from "../notices.js";
import { ZnodeView } from "../znode/view.js";
import { splitter } from "./splitter.js";
import { TreeView } from "./view.js";

export class TreePage {
    /** `facts`: see `Console.describe`. */
    constructor(facts) {
        this.znode = new ZnodeView(facts);
        this.tree = new TreeView((byKey) => this.enter(byKey));
        this.box = element("div", { class: "split" }, this.tree.box, this.znode.box);
        this.tree.box.after(splitter(this.box));
        live.addEventListener("recovered", () => {
            if (!this.ready && this.box.isConnected) this.show(this.znode.path);
        });
    }

    /** Shows the znode that the address names. The tree may not have it, or not yet. */
    async show(path) {
        // A narrow screen shows what somebody was sent, or has chosen elsewhere, and not the tree around it.
        if (path === "/") document.body.classList.remove("shows-znode");
        else if (!this.tree.isWalked) document.body.classList.add("shows-znode");
        this.ready ??= this.tree.start();
        this.znode.show(path);
        try {
            await this.ready;
            await this.tree.show(path);
        } catch (error) {
            this.ready = undefined;
            reportProblem(error);
        }
    }

    /** Shows the tree again, at the chosen znode. */
    showTree() {
        document.body.classList.remove("shows-znode");
        this.tree.reveal();
        this.tree.box.focus({ preventScroll: true });
    }

    enter(byKey) {
        document.body.classList.add("shows-znode");
        if (byKey) this.znode.box.focus();
    }
}
