// The entry point. Sets up the header bar and shows the view that the URL selects.

import { goTo, linkTo, currentRoute } from "./routes.js";
import { read } from "./api.js";
import { resetFocus, keepFocus } from "./focus.js";
import { showConnection, showOutages, showTools } from "./frame.js";
import { drawIcons } from "./icons.js";
import { live } from "./live.js";
import { JobsPage } from "./pages/jobs.js";
import { KafkaPage } from "./pages/kafka.js";
import { LocksPage } from "./pages/locks.js";
import { MembersPage } from "./pages/members.js";
import { StatusPage } from "./pages/status.js";
import { TreePage } from "./tree/page.js";

const main = document.getElementById("main");
const pages = {
    tree: () => new TreePage(info),
    locks: () => new LocksPage(info),
    jobs: () => new JobsPage(info),
    kafka: () => new KafkaPage(),
    members: () => new MembersPage(),
    status: () => new StatusPage(),
};
const createdPages = {};
const treeTab = document.querySelector('[data-view="tree"]');
let treePath = "/"; // the last znode shown, which is restored on returning to the tree

function show() {
    const { view, path } = currentRoute();
    const name = view in pages ? view : "tree";
    const page = (createdPages[name] ??= pages[name]());
    if (!page.container.isConnected) {
        for (const other of Object.values(createdPages)) if (other !== page) other.hide?.();
        page.container.tabIndex = -1;
        main.replaceChildren(page.container);
    }
    for (const tab of document.querySelectorAll("[data-view]")) {
        if (tab.dataset.view === name) tab.setAttribute("aria-current", "page");
        else tab.removeAttribute("aria-current");
    }
    document.title = name === "tree" ? `${path} · coord` : `${name} · coord`;
    if (name === "tree") treePath = path;
    treeTab.href = linkTo("tree", treePath);
    page.show(path);
    resetFocus();
}

/** Goes to the selected znode in the tree. The Tree tab, the key "t" and the back arrow all call this. */
function goToTree(event) {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return; // opens in another tab or window
    event.preventDefault();
    goTo("tree", treePath);
    createdPages.tree.showTree();
}

drawIcons(document);
const info = await read("console");
showConnection(info);
showTools(info);
showOutages();
addEventListener("hashchange", show);
treeTab.addEventListener("click", goToTree);
keepFocus();
live.start();
show();
