"""A recipe reaches the same decision from a selection of the children as from all of them."""

from __future__ import annotations

from random import Random
from uuid import UUID

import pytest

from coord.errors import ErrorCode
from coord.recipes.base.contender_names import ahead_of, at_front, named, parse_contenders
from coord.state import selection
from coord.state.machine import Machine
from coord.state.reads import LONG_READS, ends_of_siblings
from coord.state.selection import SELECTED_MAX, SortedKeys
from coord.wire.fast_client import pack_path_watch, pack_selection, read_selection
from coord.wire.jute import Reader
from coord.wire.records import (
    Children2Reply,
    ChildrenPageRequest,
    ChildrenSelectionRequest,
    ChildSelector,
    CreateRequest,
    DeleteRequest,
    EventType,
    Op,
    Perms,
    WatcherType,
    encode_multi,
)
from tests.unit.state.applier import OPEN, OTHER, SESSION, Applier, Caller, only

FIRST, ENDS, NEIGHBORS, NEWEST, FRONT = ChildSelector
FORMS = (
    "{0.hex}__lock__",
    "{0.hex}__lock__",
    "{0.hex}__rlock__",
    "preferred-{0.hex}__lock__",
    "_c_{0}-lock-",
    "_c_{0}-__READ__",
    "order-",
    "n_",
    "",
)


def request(selector, count=0, name="", *, watch=False):
    return pack_path_watch("/q", watch) + pack_selection(selector, count, name)


def select(log, selector, count=0, name=""):
    return Children2Reply.from_bytes(log.read(Op.GET_CHILDREN2, request(selector, count, name))).children


def children(log):
    return [path[3:] for path in log.machine.tree.nodes["/q"].children or ()]


def contenders(log, names):
    return parse_contenders(name for name in names if log.stat(f"/q/{name}").ephemeral_owner)


def with_waiters(count):
    log = Applier()
    log.create("/q")
    for number in range(count):
        log.create(f"/q/{number:032x}__lock__", flags=3)
    return log


def change(log, random, start):
    """Create or delete children, alone, in a transaction that may fail, or by closing a session."""

    def create():
        number = (start + random.randrange(40) + 2**31) % 2**32 - 2**31
        if random.random() < 0.03:
            number += 2**32
        name = random.choice(FORMS).format(UUID(int=random.getrandbits(128))) + f"{number:010d}"
        name = name if random.random() < 0.95 else f"{name}-plain"
        return Op.CREATE, CreateRequest(f"/q/{name}", b"", OPEN, int(random.random() < 0.8))

    def delete():
        return Op.DELETE, DeleteRequest(f"/q/{random.choice(children(log) or ['none'])}", -1)

    operations = [random.choice([create, create, delete])() for _ in range(random.randrange(1, 5))]
    if random.random() < 0.2:
        operations.append((Op.DELETE, DeleteRequest("/none", -1)))
    log.apply(Op.MULTI, encode_multi(operations), random.choice([SESSION, OTHER]))
    if random.random() < 0.01:
        log.close_session(OTHER)


@pytest.mark.slow
@pytest.mark.parametrize("start", [0, 2**31 - 20, -20, -1_000_000_020], ids=str)
def test_selections_lead_to_the_same_decisions_as_complete_listings(start, monkeypatch):
    monkeypatch.setattr(selection, "CHUNK_KEYS_MAX", 4)
    random, shortened = Random(start), 0
    for _ in range(2):
        log = with_waiters(0)
        for step in range(50):
            change(log, random, start)
            if step == 40:
                log = Applier(Machine.restore(list(log.machine.snapshot())), log.zxid)
            everyone, ends = contenders(log, children(log)), contenders(log, select(log, ENDS))
            shortened += len(ends) < len(everyone)
            assert sorted(select(log, FIRST, 5))[:5] == sorted(children(log))[:5]
            assert {(c.family, c.kind) for c in ends} == {(c.family, c.kind) for c in everyone}
            assert at_front(ends)[:1] == at_front(everyone)[:1]
            for mine in ends:
                assert bool(ahead_of(mine, ends)) == bool(ahead_of(mine, everyone))
            real = [contender for contender in everyone if contender.sequence < 2**31]
            for mine in random.sample(real, min(3, len(real))):
                neighbors = contenders(log, select(log, NEIGHBORS, name=mine.name))
                assert named(mine.name, neighbors)
                expected, got = ahead_of(mine, everyone), ahead_of(mine, neighbors)
                equal = sum(other.sequence == mine.sequence for other in expected)
                assert got[:equal] == expected[:equal]
                assert [c.sequence for c in got[: equal + 1]] == [c.sequence for c in expected[: equal + 1]]
    assert shortened > 10


@pytest.mark.slow
def test_a_selection_has_the_same_size_in_a_long_queue():
    log = with_waiters(3000)
    names = children(log)
    assert select(log, ENDS) == [*names[:2], names[-1]]
    assert sorted(select(log, NEIGHBORS, name=names[1500])) == [*names[:2], *names[1499:1501], names[-1]]
    assert sorted(select(log, NEWEST)) == [*names[:2], *names[-2:]]
    assert select(log, FIRST, 3) == names[:3]
    assert select(log, FIRST, 2**40) == names
    assert select(log, FRONT, 500) == names[:500]
    assert select(log, FRONT, 2**40) == names


def test_the_front_has_the_first_children_of_each_series():
    log = with_waiters(0)
    for number in range(12, 0, -1):  # The order of the names is not that of the sequence numbers.
        log.create(f"/q/{number:032x}__lock__", flags=3)
        log.create(f"/q/{number:032x}__rlock__", flags=3)
    log.create("/q/note-", flags=2)
    log.create("/q/plain")
    names = children(log)
    assert sorted(select(log, FRONT, 3)) == sorted([*names[:6], names[-2]])
    assert select(log, FRONT, 0) == []
    assert not log.watches.contenders


@pytest.mark.parametrize("series", [1, 5])
def test_the_estimated_cost_of_the_front_covers_its_reply(series):
    def estimate(body):
        return LONG_READS[Op.GET_CHILDREN2].estimate(log.machine, Caller(), body)

    log = with_waiters(0)
    for number in range(series * 100):
        log.create(f"/q/{number:032x}-kind{number % series}-", flags=3)
    listed = len(select(log, FRONT, 60))
    assert listed == (60 if series == 1 else 500)
    assert estimate(request(FRONT, 60)) >= estimate(pack_path_watch("/q", False)) * listed // (series * 100)


@pytest.mark.parametrize("siblings", [0, 20])
@pytest.mark.parametrize("obstacle", [None, "name", "no name", "owner", "acl", "later change", "watch limit"])
def test_a_list_watches_the_callers_newest_child(siblings, obstacle):
    log, caller = with_waiters(siblings), Caller()
    log.create("/q/earlier")
    acl = only(Perms.WRITE) if obstacle == "acl" else OPEN
    path = log.create("/q/mine-", acl=acl, flags=3, session_id=OTHER if obstacle == "owner" else SESSION)
    if obstacle == "later change":
        log.ok(Op.DELETE, DeleteRequest("/q/earlier", -1))
    if obstacle == "watch limit":
        log.watches.limit_to(0)
    name = {"name": "other-", "no name": ""}.get(obstacle, "mine-")
    names, stat, watched = read_selection(log.read(Op.GET_CHILDREN2, request(NEWEST, name=name), caller), 0)
    assert (names, stat) == (select(log, NEWEST), log.stat("/q"))
    assert watched == ("" if obstacle else path)
    assert log.watches.has(path, WatcherType.DATA, caller) == (obstacle is None)


def test_the_newest_child_has_no_neighbors_after_another_change():
    log = with_waiters(20)
    log.ok(Op.DELETE, DeleteRequest(f"/q/{children(log)[3]}", -1))
    assert select(log, NEWEST) == []


@pytest.mark.slow
def test_the_index_is_built_in_steps_and_follows_changes_in_between():
    log = with_waiters(3000)
    long_read, caller, body = LONG_READS[Op.GET_CHILDREN2], Caller(), request(ENDS)
    assert long_read.estimate(log.machine, caller, body) > 1000
    steps = long_read.answer(log.machine, log.watches, caller, body)
    next(steps)
    for name in (children(log)[0], children(log)[-1]):
        log.ok(Op.DELETE, DeleteRequest(f"/q/{name}", -1))
    next(steps)
    with pytest.raises(StopIteration) as end:
        next(steps)
    assert Children2Reply.from_bytes(end.value.value).children == [*children(log)[:2], children(log)[-1]]
    assert long_read.estimate(log.machine, caller, body) == 0


def test_the_index_is_dropped_with_the_last_child():
    log = with_waiters(20)
    select(log, ENDS)
    assert log.machine.tree.child_indexes.indexed
    log.close_session(SESSION)
    assert not log.machine.tree.child_indexes.indexed


def test_too_many_series_are_listed_completely_and_count_as_expensive():
    log = with_waiters(0)
    for number in range(2 * SELECTED_MAX):
        log.create(f"/q/user{number}-", flags=3)
    assert select(log, ENDS) == children(log)
    assert LONG_READS[Op.GET_CHILDREN2].estimate(log.machine, Caller(), request(ENDS)) >= SELECTED_MAX
    assert ends_of_siblings(log.machine.tree, "/q/gone-1") == b""


def test_an_event_lists_the_ends_only_if_that_is_cheap_and_allowed():
    log = with_waiters(100)
    assert ends_of_siblings(log.machine.tree, "/q/gone-1") == b""  # there is no index yet
    ends = select(log, ENDS)
    assert Reader(ends_of_siblings(log.machine.tree, "/q/gone-1")).read_strings() == ends
    log.create("/secret", acl=only(Perms.CREATE))
    log.create("/secret/a-1")
    log.create("/long")
    log.create("/long/" + "x" * 2100)
    log.create("/long/" + "y" * 2100)
    for path in ("/secret/gone-1", "/long/gone-1", "/none/gone-1", "/q/gone"):
        assert ends_of_siblings(log.machine.tree, path) == b""


def test_a_selection_is_checked_and_sets_a_watch_like_a_listing():
    log, caller = with_waiters(20), Caller()
    assert select(log, 99) == children(log)  # a selector of a later version
    assert log.read_err(Op.GET_CHILDREN2, request(FIRST, -1)) == ErrorCode.BAD_ARGUMENTS
    assert log.read_err(Op.GET_CHILDREN2, request(ENDS)[:-1]) == ErrorCode.MARSHALLING_ERROR
    log.read(Op.GET_CHILDREN2, request(FIRST, 1, watch=True), caller)
    assert list(log.watches.fire((EventType.CHILDREN_CHANGED, "/q", log.machine.tree.nodes["/q"].acl))) == [
        caller
    ]
    assert not log.watches.contenders
    log.read(Op.GET_CHILDREN2, request(NEWEST), caller)
    assert log.watches.contenders == {caller}
    log.watches.drop(caller)
    assert not log.watches.contenders
    log = Applier()
    assert log.read_err(Op.GET_CHILDREN2, request(ENDS)) == ErrorCode.NO_NODE
    log.create("/q", acl=only(Perms.CREATE))
    assert log.read_err(Op.GET_CHILDREN2, request(ENDS)) == ErrorCode.NO_AUTH


def test_an_older_server_reads_the_request_as_one_unlimited_page():
    body = request(NEIGHBORS, 7, "é")
    assert body == ChildrenSelectionRequest("/q", False, 2**31 - 1, b"", NEIGHBORS, 7, "é").encode()
    assert ChildrenPageRequest.from_bytes(body) == ChildrenPageRequest("/q", False, 2**31 - 1, b"")


def test_sorted_keys_behave_like_a_sorted_list(monkeypatch):
    monkeypatch.setattr(selection, "CHUNK_KEYS_MAX", 4)
    random, keys, model = Random(1), SortedKeys(), set()
    for _ in range(2000):
        key, probe = random.randrange(60), random.randrange(-1, 61)
        (keys.remove if key in model else keys.add)(key)
        model ^= {key}
        assert list(keys) == sorted(model)
        assert list(keys.starting_at(probe)) == sorted(key for key in model if key >= probe)
        assert keys.before(probe) == max((key for key in model if key < probe), default=None)
