"""The web console's search for znodes by path or data.

A search proceeds in bounded batches and streams its results, so the browser can show them early and stop it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from coord import Client, CoordError, NoAuth
from coord.console.arguments import get_str
from coord.console.errors import ApiError
from coord.console.streaming import Emit
from coord.console.text_matching import find, fold
from coord.tools.hidden_paths import paths_json
from coord.tools.subtrees.search_walk import SearchWalk
from coord.tools.subtrees.walk import read_data
from coord.wire.paths import is_valid

MATCHES_MAX: Final = 500
SEEN_MAX: Final = 5_000_000
"""A search stops after this many znodes, which limits its memory use."""
DATA_BATCH_MIN = 15
DATA_BATCH_MAX = 480
"""The number of znodes per read doubles from the minimum to the maximum."""
DATA_BATCH_BYTES = 4 << 20
"""After a larger reply, the number of znodes per read is reset to the minimum."""
CONTEXT_BEFORE, CONTEXT_AFTER = 20, 60
"""The number of characters that an excerpt includes around a match in the data."""


class Match(NamedTuple):
    text: str
    """The matching characters, as they are stored."""
    excerpt: str | None = None
    """The data around them, unless the match is in the path."""


async def search(zk: Client, query: Mapping[str, Any], emit: Emit) -> None:
    """Emit ``{"found": [paths], "matched": {path: text}, "texts": {path: excerpt}, "seen": n}`` per batch.

    The search covers the subtree at `below`, and includes znode data if `data` is "1". `texts` has an excerpt
    for each znode that matched by its data. The last line has ``"end"``, which is "all", or "many" if there
    may be more matches. Case and accents are ignored. A term with a slash is matched against the whole path,
    and any other term against the name. The last line also names any unreadable znodes in `hidden`.

    `known` has one path per line. The search includes these znodes even if it may not list their parents.

    If the term is the path of an existing znode, the first line has ``"exists": true``.
    """
    text = get_str(query, "text").strip()
    term = fold(text)
    if not term:
        raise ApiError(400, "bad_request", "text: expected a non-empty search term")
    with_data = get_str(query, "data", "") == "1"
    known = [path for path in get_str(query, "known", "").split("\n") if path]
    existing = [path for path in known if await _is_existing_path(zk, path)]
    walk = SearchWalk(zk, get_str(query, "below", "/"), known=existing)
    if await _is_existing_path(zk, text):
        await emit({"found": [], "seen": walk.seen, "exists": True})
    count = 0
    end = "all"
    hidden_data: list[str] = []
    while not walk.is_done:
        listed = await walk.next_batch()
        paths = [f"{path.rstrip('/')}/{name}" for path, names in listed for name in names]
        matches = _search_paths(paths, term)
        if with_data:
            matches |= await _search_data(
                zk, [path for path in paths if path not in matches], term, hidden_data
            )
        found = list(matches)[: MATCHES_MAX - count]
        count += len(found)
        matched = {path: matches[path].text for path in found}
        excerpts = {path: matches[path].excerpt for path in found if matches[path].excerpt}
        await emit({"found": found, "matched": matched, "texts": excerpts, "seen": walk.seen})
        if count == MATCHES_MAX or walk.seen > SEEN_MAX:
            end = "many"
            break
    hidden = paths_json("hidden", [*walk.hidden, *hidden_data])
    await emit({"found": [], "seen": walk.seen, "end": end, **hidden})


async def _is_existing_path(zk: Client, text: str) -> bool:
    path = text.rstrip("/") or "/"
    try:
        return is_valid(path) and await zk.exists(path) is not None
    except NoAuth:
        return True


def _search_paths(paths: list[str], term: str) -> dict[str, Match]:
    matches: dict[str, Match] = {}
    for path in paths:
        text = path if "/" in term else path.rpartition("/")[2]
        if len(matches) < MATCHES_MAX and (position := find(text, term)):
            matches[path] = Match(text[position])
    return matches


async def _search_data(zk: Client, paths: list[str], term: str, hidden: list[str]) -> dict[str, Match]:
    """Return the matches by path, and add the unreadable paths to `hidden`."""
    matches: dict[str, Match] = {}
    start, count = 0, DATA_BATCH_MIN
    while batch := paths[start : start + count]:
        start += count
        replies = await read_data(zk, batch)
        hidden += [path for path, reply in zip(batch, replies, strict=True) if isinstance(reply, NoAuth)]
        contents = [b"" if isinstance(reply, CoordError) else reply[0] for reply in replies]
        for path, data in zip(batch, contents, strict=True):
            text = data.decode("utf-8", "replace")
            if position := find(text, term):
                excerpt = text[max(0, position.start - CONTEXT_BEFORE) : position.stop + CONTEXT_AFTER]
                matches[path] = Match(text[position], excerpt)
        is_small = sum(map(len, contents)) < DATA_BATCH_BYTES
        count = min(2 * count, DATA_BATCH_MAX) if is_small else DATA_BATCH_MIN
    return matches
