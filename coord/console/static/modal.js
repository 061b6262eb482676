// Behavior that all dialogs share. Only one is open at a time, it belongs to the view in which it was opened, and it
// ignores the rest of the double click that opened it.

const DOUBLE_CLICK_TIME = 500; // ms
const DOUBLE_CLICK_DISTANCE = 12; // pixels: a finger moves between two taps

let navigationCount = 0; // incremented whenever the user opens a dialog or navigates
// The latest click. `dialog` is the dialog that was open at the first click of a double click.
let clicks = { x: 0, y: 0, time: -Infinity, dialog: null };

/**
 * Awaits the data that a dialog needs before it can open. Throws an `AbortError` if the user has navigated or
 * requested a dialog in the meantime, even the same dialog again.
 */
export async function beforeOpening(promise) {
    const ownCount = ++navigationCount;
    const result = await promise;
    if (ownCount !== navigationCount) throw new DOMException("Something else is wanted by now.", "AbortError");
    return result;
}

/**
 * Shows a dialog, and removes it when it closes. `requestClose` is called for a click outside, Escape and the
 * browser's Back button, and may leave the dialog open.
 */
export function showModal(dialog, requestClose) {
    const url = location.href;
    const onHashChange = (event) => {
        if (dialog.open) requestClose(); // its own action may have just closed it and navigated
        if (!dialog.open) return;
        event.stopImmediatePropagation();
        history.pushState(null, "", url); // the dialog stays open, so undo the navigation
    };
    navigationCount++;
    dialog.addEventListener("cancel", (event) => (event.preventDefault(), requestClose()));
    dialog.addEventListener("pointerdown", ({ target }) => target === dialog && requestClose()); // on the backdrop
    dialog.addEventListener("close", () => {
        removeEventListener("hashchange", onHashChange, true);
        dialog.remove();
    });
    addEventListener("hashchange", onHashChange, true); // runs before the new view is shown
    document.body.append(dialog);
    dialog.showModal();
}

export function isDialogOpen() {
    return currentDialog() !== null;
}

function currentDialog() {
    return document.querySelector("dialog[open]");
}

/** Drops the second click of a double click if the first one opened or closed a dialog. */
function filterClick(event) {
    if (event.type === "pointerdown") {
        const { clientX: x, clientY: y, timeStamp: time } = event;
        const isRepeated =
            time - clicks.time < DOUBLE_CLICK_TIME && Math.hypot(x - clicks.x, y - clicks.y) < DOUBLE_CLICK_DISTANCE;
        clicks = { x, y, time, dialog: isRepeated ? clicks.dialog : currentDialog() };
    }
    const isByKey = event.type === "click" && event.detail === 0;
    if (isByKey || clicks.dialog === currentDialog()) return;
    event.stopImmediatePropagation();
    if (event.type !== "pointerdown") event.preventDefault(); // also keeps the focus where it is
}

/**
 * Lets a double click or a held Enter key act only once in a dialog. After the first action, a button may confirm
 * something that the user has not read, or close the report of what was stopped.
 */
function filterRepetition(event) {
    const isRepeatedClick = event.detail > 1 && event.target.closest(".dialog-foot");
    const isHeldKey = event.repeat && event.key === "Enter" && event.target.closest("dialog :is(input, button)");
    if (!isRepeatedClick && !isHeldKey) return;
    event.stopImmediatePropagation();
    event.preventDefault();
}

for (const type of ["click", "keydown"]) addEventListener(type, filterRepetition, true);
for (const type of ["pointerdown", "mousedown", "click"]) addEventListener(type, filterClick, true);
addEventListener("hashchange", () => navigationCount++);
