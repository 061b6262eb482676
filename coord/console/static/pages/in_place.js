// Updates elements in place, so that the reader keeps the focus, the text selection and the scroll position.

/** Also keeps a screen reader from repeating a text that has not changed. */
export function setText(node, text) {
    if (node.textContent !== text) node.textContent = text;
}

/** Like `replaceChildren`, but leaves the children that are already in order where they are. */
export function setChildren(parent, children) {
    const focused = document.activeElement;
    const kept = new Set(children);
    for (const child of [...parent.children]) if (!kept.has(child)) child.remove();
    let following = parent.firstChild;
    for (const child of children) {
        if (child === following) following = following.nextSibling;
        else parent.insertBefore(child, following);
    }
    if (focused !== document.activeElement) focused.focus({ preventScroll: true }); // a moved element loses it
}

/** Keeps only the entries of the map `cards` that have the given keys, and shows their containers in that order. */
export function keepCards(parent, cards, keys) {
    const kept = new Set(keys);
    for (const key of cards.keys()) if (!kept.has(key)) cards.delete(key);
    setChildren(
        parent,
        [...kept].map((key) => cards.get(key).container),
    );
}
