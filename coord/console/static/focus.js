// Restores the keyboard focus. When the focused element is removed, the browser drops the focus, and Tab restarts at
// the top of the page.
//
// The focus moves to the element that replaced the removed one, for example in a card that was redrawn. If there is
// none, it returns to the previously focused element. After navigating to another znode or view, it starts at the
// tree.

const HISTORY_MAX = 20;
const INITIAL_TARGETS = ".tree, .znode, .page";

let focusHistory = []; // recently focused elements, newest first: {node, name, ancestors}

export function keepFocus() {
    addEventListener("focusin", ({ target }) => {
        const ancestors = [];
        for (let ancestor = target.parentElement; ancestor; ancestor = ancestor.parentElement) ancestors.push(ancestor);
        const others = focusHistory.filter(({ node }) => node !== target);
        focusHistory = [{ node: target, name: nameOf(target), ancestors }, ...others].slice(0, HISTORY_MAX);
    });
    new MutationObserver(() => {
        const last = focusHistory[0]?.node;
        const isLost = [last, document.body].includes(document.activeElement) && isGone(last);
        if (isLost && !focusHistory.some((entry) => tryFocus(entry.node) || tryFocus(findReplacement(entry))))
            resetFocus();
    }).observe(document.body, { childList: true, subtree: true });
}

/** Clears the history and focuses the main element. Called after navigating to another znode or view. */
export function resetFocus() {
    focusHistory = [];
    [...document.querySelectorAll(INITIAL_TARGETS)].some(tryFocus); // a narrow screen hides the tree or the znode
}

/** Focuses an element, and returns whether that worked. A hidden element cannot take the focus. */
function tryFocus(node) {
    if (!node || isGone(node)) return false;
    node.focus({ preventScroll: true });
    return document.activeElement === node;
}

function isGone(node) {
    return !node?.isConnected || node.closest("[hidden]") !== null;
}

/**
 * Identifies an element across redraws. A button that appears in every row needs a unique `name`, and an element
 * whose text changes needs a `data-name`.
 */
function nameOf(node) {
    return node.name || node.dataset.name || node.getAttribute("aria-label") || node.textContent;
}

function findReplacement({ node, name, ancestors }) {
    const connectedAncestor = ancestors.find((ancestor) => ancestor.isConnected);
    if (!name || !connectedAncestor.closest("main, dialog")) return null;
    return [...connectedAncestor.querySelectorAll(node.localName)].find((other) => nameOf(other) === name);
}
