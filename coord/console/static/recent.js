// The recently viewed znodes. They are stored in the browser, so that the search dialog can suggest them.

const [KEY, RECENT_MAX] = ["coord-recent", 8];
const USER_KEY = "coord-recent-user";

export function forgetRecent() {
    localStorage.removeItem(KEY);
}

/** Forgets the paths that another user has viewed, whose login may have expired. `user` is a name or null. */
export function keepRecentOf(user) {
    if ((localStorage.getItem(USER_KEY) ?? "") === (user ?? "")) return;
    forgetRecent();
    localStorage.setItem(USER_KEY, user ?? "");
}

export function recent() {
    try {
        return JSON.parse(localStorage.getItem(KEY)) ?? [];
    } catch {
        return [];
    }
}

export function remember(path) {
    if (path === "/") return;
    localStorage.setItem(
        KEY,
        JSON.stringify([path, ...recent().filter((other) => other !== path)].slice(0, RECENT_MAX)),
    );
}
