"""The commands `coord tree`, `coord export` and `coord import`.

This module has their options, and draws the tree. `coord.tools.subtrees` encodes exports and does imports.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

import click
import trio

from coord import Client, CoordError, NoNode
from coord.cli.command_line import cli, path_argument
from coord.cli.completion import complete_path
from coord.cli.job import Job, long_running, stream, with_client
from coord.cli.output_file import OWNER_ONLY, is_standard_output, output_file
from coord.cli.user_state import import_secret
from coord.internal.formatting import format_size
from coord.tools.command_io import Output
from coord.tools.formats import counted
from coord.tools.results import Message, Note, long_json
from coord.tools.server_queries import count_watches
from coord.tools.subtrees.export_format import FORMATS, Format, Writer
from coord.tools.subtrees.exporter import Exporter
from coord.tools.subtrees.importer import ON_CONFLICT, ImportFile, import_subtree
from coord.tools.subtrees.walk import Walk, for_each
from coord.wire.paths import parent_of
from coord.wire.records import in_hex

SECTION = "Subtrees"
RECOVERY_ADVICE: Final = (
    "the file has partition states, which can elect a replica that lacks acknowledged writes: if any broker "
    "has run since the export, run `coord topics recover` before you start a broker or a controller"
)


@cli.command("tree")
@click.option("-L", "depth", type=click.IntRange(min=0), metavar="DEPTH", help="Draw only this many levels.")
@click.argument("path", default="/", shell_complete=complete_path)
def draw_tree(**options: Any) -> Job:
    """Draw a subtree, with sizes, owners and watches.

    Shows each znode's data size, the number and size of its descendants, the owner of an ephemeral znode, and
    the number of data watches, including persistent ones. Servers do not list child watches. Watch counts
    require wchp in the 4lw.commands.whitelist of every server.
    """
    return long_running(with_client(tree, **options))


@cli.command()
@click.option("-o", "--output", "file", metavar="FILE", help="Write to this file (- for standard output).")
@click.option(
    "--format",
    "form",
    type=click.Choice(FORMATS),
    default="json",
    show_default=True,
    help="Output format: JSON Lines, or a sequence of CBOR maps.",
)
@click.option(
    "--with-ephemerals", is_flag=True, help="Include ephemeral znodes. They become persistent when imported."
)
@path_argument
def export(file: str | None, **options: Any) -> Job:
    """Export a subtree's data and ACLs to a file.

    Writes one line per znode, parents first. The export is not a consistent snapshot: each znode is recorded
    as it was when it was read. Servers do not report which znodes are containers or have a TTL, so these are
    imported as plain znodes. Null data is imported as empty data.
    """
    name = None if file == "-" else file
    job = with_client(export_subtree, file=name, **options)
    return stream(job) if name is None else long_running(job)


@cli.command("import")
@click.option(
    "--on-conflict",
    type=click.Choice(ON_CONFLICT),
    default="fail",
    show_default=True,
    help="What to do if a znode already exists: fail without writing anything, skip the znode, or replace "
    "its data and ACL.",
)
@click.option("--open-acl", is_flag=True, help="Give all znodes an open ACL instead of their own.")
@click.option(
    "--reset-counters",
    is_flag=True,
    help="Do not advance sequence counters. New sequential znodes may then collide with the imported ones or "
    "sort before them.",
)
@click.option("-n", "--dry-run", is_flag=True, help="Check everything, but write nothing.")
@click.argument("file")
@click.argument("path", required=False, shell_complete=complete_path)
def import_(file: str, **options: Any) -> Job:
    """Import a subtree from an export file.

    Reads FILE (- for standard input) and creates the znodes at PATH, or at their original path. The whole
    file is validated first. The import is not atomic: if it stops early, it reports how many znodes were
    imported. To resume it, repeat the command: with --on-conflict replace if the first attempt used that
    mode, and otherwise with --on-conflict skip.

    A parent whose ACL does not let everyone create children has an additional ACL entry for the user
    coord-import until the import is complete. To resume below such a parent, repeat the command as the same
    user, on the same machine and with the same connection string. If the server has disabled the digest
    scheme, the parent's own ACL must let you create children.
    """
    source = ImportFile(file)
    job = with_client(import_resumably, source, **options)
    return long_running(job.replaced(before=source.check, after=source.close, writes=not options["dry_run"]))


async def import_resumably(zk: Client, out: Output, /, source: ImportFile, **options: Any) -> None:
    """Call `import_subtree`, with the user's secret if the file has restricted parents. Warn if the file has
    partition states, because nothing shows whether they are outdated."""
    await source.check()
    secret = await trio.to_thread.run_sync(import_secret) if source.restricted_parents else None
    await import_subtree(zk, out, source, secret=secret, **options)
    if source.has_partition_states:
        out(Note(RECOVERY_ADVICE))


# -- export -------------------------------------------------------------------------------------------


async def export_subtree(
    zk: Client,
    out: Output,
    path: str,
    *,
    file: str | None = None,
    form: Format = "json",
    with_ephemerals: bool = False,
) -> None:
    """Write the subtree to `file` or standard output, with notes on what the export lacks. Raises `NoNode`
    and `NoAuth`."""
    async with output_file(out, file, mode=OWNER_ONLY) as write:
        exporter = Exporter(zk, Writer(form, path), with_ephemerals=with_ephemerals)
        with out.progress("exporting") as advance:
            await exporter.run(path, write, advance)
    if exporter.skipped_ephemerals:
        out(
            Note(
                f"ephemeral znodes skipped: {exporter.skipped_ephemerals} "
                "(use --with-ephemerals to include them)"
            )
        )
    if exporter.hidden_acls:
        out(
            Note(
                f"ACLs with password hashes hidden from this client: {exporter.hidden_acls}; importing them "
                "would lock their owners out (export with the --auth of a user who has ADMIN permission)"
            )
        )
    if not await is_standard_output(file):
        out(Message(f"{exporter.writer.znodes} znodes exported to {file}"))


# -- tree ---------------------------------------------------------------------------------------------

RICH_ZNODES_MAX: Final = 2000
"""A larger tree is printed as plain text even on a terminal, since rich would take minutes."""


@dataclass
class TreeNode:
    """`bytes` and `znodes` are totals that include this znode. `owner` is its ephemeral owner, or 0."""

    path: str
    depth: int
    own_bytes: int
    owner: int
    bytes: int = 0
    znodes: int = 1
    watches: int | None = None
    children: list[TreeNode] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2] if self.depth else self.path

    def details(self) -> str:
        """Return a summary such as ``12 B; below: 3 znodes, 40 B; ephemeral of 0x…; 2 data watches``."""
        parts = [format_size(self.own_bytes)]
        if self.znodes > 1:
            below = self.znodes - 1
            parts.append(f"below: {counted(below, 'znode')}, {format_size(self.bytes - self.own_bytes)}")
        if self.owner:
            parts.append(f"ephemeral of {in_hex(self.owner)}")
        if self.watches:
            parts.append(f"{self.watches} data watch{'es'[: 2 * (self.watches > 1)]}")
        return "; ".join(parts)

    def json(self) -> dict[str, Any]:
        return {
            "path": self.path,
            "data_bytes": self.own_bytes,
            "subtree_bytes": self.bytes,
            "subtree_znodes": self.znodes,
            **long_json(ephemeral_owner=self.owner or None),
            "watches": self.watches,
        }


@dataclass(frozen=True)
class TreeResult:
    """A tree, which is shown down to `depth` unless that is None. Its totals always cover all levels."""

    root: TreeNode
    depth: int | None = None

    def _shown(self, node: TreeNode) -> Sequence[TreeNode]:
        return node.children if self.depth is None or node.depth < self.depth else ()

    def text(self) -> str:
        lines = [f"{self.root.name}  ({self.root.details()})"]
        stack = [("", [*reversed(self._shown(self.root))])]
        while stack:
            indent, nodes = stack[-1]
            if not nodes:
                stack.pop()
                continue
            node = nodes.pop()
            last = not nodes
            lines.append(f"{indent}{'└── ' if last else '├── '}{node.name}  ({node.details()})")
            stack.append((indent + ("    " if last else "│   "), [*reversed(self._shown(node))]))
        return "\n".join(lines)

    def renderable(self) -> Any:
        """Return a rich `Tree`, or None if it would have more than `RICH_ZNODES_MAX` znodes."""
        if sum(1 for _ in islice(self._all(), RICH_ZNODES_MAX + 1)) > RICH_ZNODES_MAX:
            return None
        from rich.text import Text
        from rich.tree import Tree as RichTree

        def label(node: TreeNode) -> Text:
            if node.owner:
                style = "yellow"
            elif node.children:
                style = "bold"
            else:
                style = ""
            return Text.assemble((node.name, style), ("  " + node.details(), "dim"))

        rich_tree = RichTree(label(self.root), guide_style="dim")
        stack = [(rich_tree, self.root)]
        while stack:
            parent, node = stack.pop()
            stack += [(parent.add(label(child)), child) for child in self._shown(node)]
        return rich_tree

    def json(self) -> dict[str, Any]:
        return {"path": self.root.path, "znodes": [node.json() for node in self._all()]}

    def _all(self) -> Iterator[TreeNode]:
        stack = [self.root]
        while stack:
            node = stack.pop()
            yield node
            stack.extend(reversed(self._shown(node)))


async def tree(zk: Client, out: Output, path: str, *, depth: int | None = None) -> None:
    """Draw the subtree at `path`. Raises `NoNode` and `NoAuth`.

    Watches are summed over all servers in the connection string, and omitted if one does not report them.
    """
    nodes: dict[str, TreeNode] = {}
    walk = Walk(zk, path, "tree")
    with out.progress("reading") as advance:
        while paths := await walk.next_many():
            for znode_path, stat in zip(paths, await for_each(paths, zk.exists), strict=True):
                if isinstance(stat, CoordError):
                    raise type(stat)(path=znode_path, operation="tree")
                if stat is not None:
                    _add_node(nodes, znode_path, path, stat.data_length, stat.ephemeral_owner)
            advance(len(paths))
    if path not in nodes:
        raise NoNode(path=path, operation="tree")
    _compute_totals(nodes)
    if (watches := await count_watches(zk.hosts, out)) is not None:
        for node in nodes.values():
            node.watches = watches.get(zk.chroot + node.path, 0)
    out(TreeResult(nodes[path], depth))


def _add_node(nodes: dict[str, TreeNode], path: str, root: str, size: int, owner: int) -> None:
    """Add a znode below its parent. If the parent is missing, it was deleted, and the znode is skipped."""
    parent = None if path == root else nodes.get(parent_of(path))
    if parent is None and path != root:
        return
    nodes[path] = TreeNode(path, parent.depth + 1 if parent else 0, size, owner, size)
    if parent is not None:
        parent.children.append(nodes[path])


def _compute_totals(nodes: dict[str, TreeNode]) -> None:
    """Compute the subtree totals. Parents precede children in `nodes`, so the reverse order is bottom-up."""
    for node in reversed(nodes.values()):
        for child in node.children:
            node.bytes += child.bytes
            node.znodes += child.znodes
