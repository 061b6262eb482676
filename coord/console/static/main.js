// The beginning: draws the frame, and shows the view that the address names.

import { goTo, linkTo, shown } from "./address.js";
import { read } from "./api.js";
import { beginFocus, keepFocus } from "./focus.js";
import { showConnection, showKafka, showOutages, showTools } from "./frame.js";
import { drawIcons } from "./icons.js";
import { live } from "./live.js";
import { JobsPage } from "./pages/jobs.js";
import { KafkaPage } from "./pages/kafka.js";
import { LocksPage } from "./pages/locks.js";
import { MembersPage } from "./pages/members.js";
import { reportProblem } from "./notices.js";
import { TreePage } from "./tree/page.js";

const main = document.getElementById("main");
const pages = {
    tree: () => new TreePage(facts),
    locks: () => new LocksPage(facts),
    jobs: () => new JobsPage(facts),
    kafka: () => new KafkaPage(),
    members: () => new MembersPage(),
};
const made = {};
const treeTab = document.querySelector('[data-view="tree"]');
let treePath = "/"; // the znode that was shown last: whoever comes back finds it again

function show() {
    const { view, path } = shown();
    const name = view in pages ? view : "tree";
    const page = (made[name] ??= pages[name]());
    if (!page.box.isConnected) {
        for (const other of Object.values(made)) if (other !== page) other.hide?.();
        page.box.tabIndex = -1;
        main.replaceChildren(page.box);
    }
    for (const tab of document.querySelectorAll("[data-view]")) {
        if (tab.dataset.view === name) tab.setAttribute("aria-current", "page");
        else tab.removeAttribute("aria-current");
    }
    document.title = name === "tree" ? `${path} · coord` : `${name} · coord`;
    if (name === "tree") treePath = path;
    treeTab.href = linkTo("tree", treePath);
    page.show(path);
    beginFocus();
}

/** The tab leads from everywhere to the chosen znode in the tree, and so do the key "t" and the arrow back. */
function goToTree(event) {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return; // in another window
    event.preventDefault();
    goTo("tree", treePath);
    made.tree.showTree();
}

drawIcons(document);
const facts = await read("console");
showConnection(facts);
showTools(facts);
showOutages();
showKafka().catch(reportProblem);
live.addEventListener("recovered", () => showKafka().catch(reportProblem));
addEventListener("hashchange", show);
treeTab.addEventListener("click", goToTree);
keepFocus();
live.start();
show();
