"""`coord watch --tree`: a full-screen view of a subtree that highlights recent changes.

The `Cache` recipe keeps a local copy of the subtree. If that copy may be stale, the headline says so.
"""

from __future__ import annotations

import trio
from rich.console import Group, RenderableType
from rich.text import Text

from coord import Client, Resynced
from coord.cli.views.screen import Screen
from coord.cli.views.watch import data_preview
from coord.recipes import Added, Cache, CachedTree, Removed, Updated
from coord.tools.formats import counted
from coord.wire.records import in_hex

HIGHLIGHT_SECONDS = 3.0
FRAME_SECONDS = 0.1
MARGIN_LINES = 3
"""The lines that are reserved for the headline and the footer."""


async def live_tree(zk: Client, path: str, *, with_data: bool = False) -> int:
    """Draw the subtree until `q` is pressed. Raises `NoAuth` if `path` may not be read."""
    async with Cache(zk, path) as tree:
        highlighted_until: dict[str, float] = {}

        def draw() -> RenderableType:
            now = trio.current_time()
            highlighted = {changed for changed, until in highlighted_until.items() if until > now}
            return render_tree(tree, highlighted, screen.console.height, with_data=with_data)

        async def follow() -> None:
            async for event in tree.events():
                match event:
                    case Added(changed, _) | Updated(changed, _, _):
                        highlighted_until[changed] = trio.current_time() + HIGHLIGHT_SECONDS
                    case Removed(changed, _):
                        highlighted_until.pop(changed, None)
                    case Resynced():
                        pass
                screen.redraw()

        async def fade() -> None:
            while True:
                await trio.sleep(FRAME_SECONDS * 5)
                for changed in [
                    changed for changed, until in highlighted_until.items() if until <= trio.current_time()
                ]:
                    del highlighted_until[changed]
                screen.redraw()

        screen = Screen(draw, lambda key: key in "qQ")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow)
            nursery.start_soon(fade)
            await screen.run()
            nursery.cancel_scope.cancel(reason="a key has ended it")
    return 0


def render_tree(tree: CachedTree, highlighted: set[str], height: int, *, with_data: bool) -> RenderableType:
    """Render as many znodes as fit into `height` lines, and highlight the paths in `highlighted`."""
    lines = max(1, height - MARGIN_LINES)
    head = f"{tree.path}: {counted(len(tree), 'znode')}"
    if tree.stale:
        head += "  (may be out of date)"
    shown: list[Text] = []
    stack = [(tree.path, 0)]
    while stack and len(shown) < lines:
        path, depth = stack.pop()
        if path not in tree:
            continue
        shown.append(_line(tree, path, depth, path in highlighted, with_data=with_data))
        prefix = path.rstrip("/")
        stack += [(f"{prefix}/{name}", depth + 1) for name in reversed(tree.children(path))]
    more = len(tree) - len(shown)
    foot = f"{more} more below   q: quit" if more > 0 else "q: quit"
    return Group(Text(head, "bold", no_wrap=True), *shown, Text(foot, "dim"))


def _line(tree: CachedTree, path: str, depth: int, highlighted: bool, *, with_data: bool) -> Text:
    stat = tree[path].stat
    name = path.rpartition("/")[2] if depth else path
    text = Text("  " * depth + name, "bold yellow" if highlighted else "", no_wrap=True, overflow="ellipsis")
    text.append(f"  v{stat.version}, {stat.data_length} bytes", "dim")
    if stat.ephemeral_owner:
        text.append(f", ephemeral of {in_hex(stat.ephemeral_owner)}", "dim")
    if with_data and tree[path].data:
        text.append(f"  {data_preview(tree[path].data)}", "cyan")
    return text
