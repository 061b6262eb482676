"""The search for recipes that `coord status`, `coord locks`, `coord jobs` and the console share.

Recipes are not registered anywhere. A `Finder` therefore names *candidates* from the listings of a walk, and
then reads each candidate once. A program's own znodes must not be listed, so a common name such as ``state``
or ``ready`` is never enough evidence. A finder takes names and formats from the recipe's own module.

The search only reads. It sends no `sync`, so the console can use it on a read-only server.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import filterfalse
from typing import Final, Generic, Protocol, TypeVar

from coord import Client, CoordError, GetChildren, GetData, NoAuth, NoNode, Stat
from coord.client.compound_operations import BATCH, read_many
from coord.recipes.party.layout import is_of_lock_or_party
from coord.recipes.queues.layout import is_delayed, is_entry
from coord.recipes.queues.status import children_of
from coord.tools.command_io import Output
from coord.tools.hidden_paths import topmost
from coord.tools.subtrees.search_walk import SearchWalk
from coord.tools.subtrees.walk import for_each
from coord.wire.paths import ancestors_of, is_valid_name, is_within, join, parent_of

SAMPLE_SIZE: Final = 20
"""How many children of a znode are read to find the recipes that only their data identifies."""
SAMPLED_BYTES_MAX: Final = 10_000
"""If the first child has more data, its siblings are not read."""
NEARBY_SIZE: Final = 3
"""Replaces `SAMPLE_SIZE` in the check of a single path, which a script may repeat often."""
NEARBY_NAMES: Final = 200
READS_AT_ONCE: Final = 120
"""One request reads this many sampled znodes."""
SMALL_SUBTREE: Final = 1000
"""A search of up to this many znodes shows no progress bar."""

Listing = tuple[str, Sequence[str]]
"""A path, and the names of its children."""


class ZnodeReader:
    """Reads znodes in batches. An unreadable znode is treated as missing, and is added to `hidden`."""

    def __init__(self, zk: Client) -> None:
        self.zk = zk
        self.hidden: set[str] = set()

    async def data(self, paths: Sequence[str], batch: int = BATCH) -> list[tuple[bytes, Stat] | None]:
        results = await self._read(GetData, paths, batch)
        return [result if isinstance(result, tuple) else None for result in results]

    async def children(self, paths: Sequence[str]) -> list[list[str]]:
        results = await self._read(GetChildren, paths, BATCH)
        return [sorted(result) if isinstance(result, list) else [] for result in results]

    async def _read(
        self, operation: type[GetData | GetChildren], paths: Sequence[str], batch: int
    ) -> Sequence[object]:
        results = await read_many(self.zk, [operation(path) for path in paths], batch=batch)
        for path, result in zip(paths, results, strict=True):
            if isinstance(result, NoAuth):
                self.hidden.add(path)
        return results


class Found(Protocol):
    @property
    def path(self) -> str: ...


T = TypeVar("T")
F = TypeVar("F", bound=Found, covariant=True)


@dataclass(frozen=True)
class Finder(Generic[F]):
    """Recognizes one kind of recipe."""

    read: Callable[[ZnodeReader, str], Awaitable[Sequence[F]]]
    """Returns the recipes at a candidate, if there is evidence for any."""
    by_names: Callable[[str, Sequence[str]], str | None] | None = None
    """Returns the candidate that a listing suggests."""
    by_data: Callable[[str, bytes], str | None] | None = None
    """Returns the candidate that the data of a sampled znode suggests."""
    has_siblings: bool = False
    """Whether the recipe has znodes beside its path. The root of a search is then always a candidate."""
    records: Sequence[str] = ()
    """The subtrees of a found recipe that the walk need not enter, relative to its path."""

    def restricted(self, accepts: Callable[[str], bool]) -> Finder[F]:
        """Return a finder that has only the candidates that `accepts` is true for."""

        def restrict(suggest: Callable[[str, T], str | None]) -> Callable[[str, T], str | None]:
            return lambda path, hint: found if (found := suggest(path, hint)) and accepts(found) else None

        by_names = self.by_names and restrict(self.by_names)
        return replace(self, by_names=by_names, by_data=self.by_data and restrict(self.by_data))


class RecipeSearch(Generic[F]):
    """Finds the recipes at and below `root`, and the one to which `root` belongs, in the order of a
    `SearchWalk`. A recipe that may not be read is not found, but see `hidden`."""

    def __init__(
        self, zk: Client, root: str, finders: Sequence[Finder[F]], *, depth_first: bool = False
    ) -> None:
        self._root = root
        self._finders = finders
        self._walk = SearchWalk(zk, root, depth_first=depth_first)
        self._reader = ZnodeReader(zk)
        self._checked: set[tuple[Finder[F], str]] = set()
        self._has_started = False
        self.damaged: dict[str, str] = {}
        """The candidates so far that have a record with an impossible value, and the error of each."""

    @property
    def is_done(self) -> bool:
        return self._walk.is_done

    @property
    def seen(self) -> int:
        """The number of znodes found so far."""
        return self._walk.seen

    @property
    def hidden(self) -> list[str]:
        """The znodes so far that ACLs keep from this client, without their descendants."""
        paths = [*self._walk.hidden, *self._reader.hidden]
        return topmost(filter(self._is_related, paths))

    def exclude(self, finder: Finder[F], candidate: str, recipes: Iterable[Found]) -> None:
        """Record that a candidate has been read, so that neither it nor its recipes' records are searched."""
        self._checked.add((finder, candidate))
        self._walk.skip(join(recipe.path, name) for recipe in recipes for name in finder.records)

    async def next_batch(self) -> list[F]:
        """Search the next batch of znodes, and return the recipes among them."""
        listings = await self._walk.next_batch()
        if self._has_started:
            return await self._examine(listings)
        self._has_started = True
        beside = [(finder, self._root) for finder in self._finders if finder.has_siblings]
        return [*await self._read(beside), *await self._examine_root(), *await self._examine(listings)]

    async def require_root(self, operation: str) -> None:
        """Raise `NoNode` if the root does not exist. Call this only after a search without results, because a
        semaphore in kazoo's layout can have waiters beside a path that has no znode."""
        if not self.hidden and await self._reader.zk.exists(self._root) is None:
            raise NoNode(path=self._root, operation=operation)

    async def complete(self, out: Output) -> list[F]:
        """Search the rest, with a progress bar for a large subtree. Return the recipes, sorted by path."""
        found: list[F] = []
        while not self.is_done and self.seen <= SMALL_SUBTREE:
            found += await self.next_batch()
        if not self.is_done:
            reported = 0
            with out.progress("searching") as advance:
                while not self.is_done:
                    found += await self.next_batch()
                    advance(self.seen - reported)
                    reported = self.seen
        return sorted(found, key=lambda recipe: recipe.path)

    async def nearby(self, names: Sequence[str]) -> list[F]:
        """Instead of walking, look only at the root, whose children are `names`, and at the first of them."""
        listings: list[Listing] = [(self._root, names)]
        for child in sample_of(self._root, names)[:NEARBY_SIZE]:
            with suppress(NoAuth):
                listings.append((child, await first_names(self._reader.zk, child)))
        return [*await self._examine_root(), *await self._examine(listings, NEARBY_SIZE)]

    async def _examine_root(self) -> list[F]:
        """The root's own name and data, and the names of its ancestors, can show what it belongs to."""
        lineage = [self._root, *ancestors_of(self._root)][:-1]
        above = [(parent_of(path), [path.rpartition("/")[2]]) for path in lineage]
        by_data, _ = await self._by_data([self._root])
        return await self._read([*self._by_names([*above, (self._root, ())]), *by_data])

    async def _examine(self, listings: Sequence[Listing], sample_size: int = SAMPLE_SIZE) -> list[F]:
        found = await self._read(self._by_names(listings))
        if not any(finder.by_data for finder in self._finders):
            return found
        samples = [sample_of(path, names[:sample_size]) for path, names in listings]
        samples = [list(filterfalse(self._walk.skips, sample)) for sample in samples]
        samples = list(filter(None, samples))
        candidates, large = await self._by_data([sample[0] for sample in samples])
        others, _ = await self._by_data(
            [path for first, *rest in samples if first not in large for path in rest]
        )
        return [*found, *await self._read([*candidates, *others])]

    def _by_names(self, listings: Sequence[Listing]) -> list[tuple[Finder[F], str]]:
        return [
            (finder, candidate)
            for path, names in listings
            for finder in self._finders
            if finder.by_names and (candidate := finder.by_names(path, names))
        ]

    async def _by_data(self, paths: Sequence[str]) -> tuple[list[tuple[Finder[F], str]], set[str]]:
        """Return the candidates that the data of `paths` suggests, and those `paths` whose data is large."""
        tests = [(finder, finder.by_data) for finder in self._finders if finder.by_data]
        candidates = []
        large = set()
        for start in range(0, len(paths) if tests else 0, READS_AT_ONCE):
            chunk = paths[start : start + READS_AT_ONCE]
            for path, node in zip(chunk, await self._reader.data(chunk, READS_AT_ONCE), strict=True):
                if node and (data := node[0]):
                    candidates += [(finder, found) for finder, test in tests if (found := test(path, data))]
                    if len(data) > SAMPLED_BYTES_MAX:
                        large.add(path)
        return candidates, large

    async def _read(self, candidates: Iterable[tuple[Finder[F], str]]) -> list[F]:
        new = [candidate for candidate in dict.fromkeys(candidates) if candidate not in self._checked]
        self._checked.update(new)
        found: list[F] = []
        for result in await for_each(new, self._read_candidate):
            if isinstance(result, CoordError):
                raise result
            found += result
        return found

    async def _read_candidate(self, candidate: tuple[Finder[F], str]) -> list[F]:
        finder, path = candidate
        try:
            recipes = await finder.read(self._reader, path)
        except NoAuth:
            self._reader.hidden.add(path)
            return []
        except CoordError:  # Some are also instances of the classes below.
            raise
        except (ValueError, OverflowError, OSError) as error:  # such as a time that no date can express
            self.damaged[path] = str(error)
            return []
        self.exclude(finder, path, recipes)
        return [recipe for recipe in recipes if self._is_related(recipe.path)]

    def _is_related(self, path: str) -> bool:
        return is_within(path, self._root) or is_within(self._root, path)


async def first_names(zk: Client, path: str) -> list[str]:
    """Return enough children of a znode to recognize a recipe there, sorted."""
    names, _ = await children_of(zk, path, NEARBY_NAMES)
    return sorted(names)


def sample_of(path: str, names: Sequence[str]) -> list[str]:
    """Return the first children, without those whose names already identify them."""
    first = filter(is_valid_name, names[:SAMPLE_SIZE])
    return [join(path, n) for n in first if not (is_entry(n) or is_delayed(n) or is_of_lock_or_party(n))]
