// Tracks the browser's login, which all its windows share. `loginChanges` dispatches "change" when it has changed.

import { bindToLogin, endRequests, readUnbound } from "./api.js";

export const loginChanges = new EventTarget();
const ANONYMOUS = { login: "anonymous", user: null, scheme: null };
const otherWindows = new BroadcastChannel(`coord-login ${location.pathname}`);
let current = ANONYMOUS;

/** Returns {login, user, scheme, isUrlGone}: the login's id, its user and scheme, and whether the console has moved. */
export function currentLogin() {
    return current;
}

/** `info` is the response of /api/console, which the window's views belong to. */
export function followLogin(info) {
    current = info;
    bindToLogin(info.login, checkLogin);
    otherWindows.onmessage = ({ data }) => setLogin(data);
}

/** Applies the response of /api/login or /api/logout to all windows, including the hidden ones. */
export function announceLogin(login) {
    otherWindows.postMessage(login);
    setLogin(login);
}

/** Asks the server, because a login also ends when it expires or the console restarts. */
export async function checkLogin() {
    const before = current;
    // A console with a random URL has another one after a restart, and refuses the former one.
    const login = await readUnbound("console").catch(
        (error) => error.status === 403 && { ...ANONYMOUS, isUrlGone: true },
    );
    if (login && current === before && login.login !== current.login) announceLogin(login);
}

function setLogin(login) {
    if (login.login === current.login) return;
    current = login;
    endRequests();
    loginChanges.dispatchEvent(new Event("change"));
}
