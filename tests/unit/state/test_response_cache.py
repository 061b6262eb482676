"""A cached reply is always the one that a new read would get."""

from __future__ import annotations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from coord.limits import CACHED_REPLIES_BYTES_MAX, CACHED_REPLIES_MAX, CACHED_REPLY_BYTES_MAX
from coord.state.reads import READS, Refused
from coord.state.tree import ResponseCache
from coord.state.watches import Watches
from coord.wire.jute import Reader, pack_int
from coord.wire.log_entry import Identities
from coord.wire.records import Op, PathWatchRequest, SetACLRequest
from tests.support.extent import extent
from tests.unit.state.applier import OPEN, Applier, Caller, only
from tests.unit.state.test_machine_model import IDENTITIES, PATHS, MachineModel

LOOKS = [Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2]


def request_of(op: int, path: str, watch: bool = False) -> bytes:
    return pack_int(op) + PathWatchRequest(path, watch).encode()


class ResponseCacheModel(MachineModel):
    """Writes, failed multis, ends of sessions and restores in any order, with reads in between."""

    def __init__(self) -> None:
        self.asked: set[bytes] = set()
        super().__init__()

    @rule(op=st.sampled_from(LOOKS), path=PATHS, watch=st.booleans(), identities=IDENTITIES)
    def read(self, op: Op, path: str, watch: bool, identities: Identities) -> None:
        request = request_of(op, path, watch)
        self.asked.add(request)
        try:
            READS[op](self.machine, Watches(), Caller(identities=identities), request[4:])
        except Refused:
            assert self.machine.tree.response_cache.get(request) is None

    @invariant()
    def cached_replies_are_what_a_new_read_returns(self) -> None:
        """Also reads everything that exists, so that whatever the next step changes is cached."""
        answers = self.machine.tree.response_cache
        remembered = [(request, answers.get(request)) for request in self.asked if answers.get(request)]
        assert len(remembered) == len(answers)
        for request, reply in remembered:
            fresh = READS[Reader(request).read_int()]
            assert fresh(self.machine, Watches(), Caller(), request[4:]) == reply
            assert request[-1] == 0, "a request that leaves a watch is not cached"
        for path in self.machine.tree.nodes:
            for op in LOOKS:
                self.read(op, path, False, ())


ResponseCacheModel.TestCase.settings = settings(max_examples=extent(60), stateful_step_count=30)
TestResponseCacheModel = pytest.mark.slow(ResponseCacheModel.TestCase)


def test_only_what_everybody_may_read_is_cached() -> None:
    log = Applier()
    log.create("/open")
    log.create("/closed", acl=only(30))
    answers = log.machine.tree.response_cache
    for op in LOOKS:
        reply = log.read(op, PathWatchRequest("/open", False))
        assert answers.get(request_of(op, "/open")) == reply
        log.read(op, PathWatchRequest("/open", True))
        log.read_err(op, PathWatchRequest("/closed", False))
        log.read_err(op, PathWatchRequest("/nowhere", False))
    assert len(answers) == len(LOOKS)
    log.ok(Op.SET_ACL, SetACLRequest("/open", only(30), -1))
    assert len(answers) == 0
    log.ok(Op.SET_ACL, SetACLRequest("/open", OPEN, -1))
    assert log.read(Op.EXISTS, PathWatchRequest("/open", False)) == answers.get(
        request_of(Op.EXISTS, "/open")
    )


def test_the_cache_is_bounded() -> None:
    answers = ResponseCache()
    answers.put("/large", b"r", bytes(CACHED_REPLY_BYTES_MAX))
    assert len(answers) == 0
    for number in range(CACHED_REPLIES_MAX):
        answers.put("/a", pack_int(number), b"reply")
    assert len(answers) == CACHED_REPLIES_MAX
    answers.put("/b", b"one more", b"reply")
    assert (len(answers), answers.get(b"one more")) == (1, b"reply")
    count = CACHED_REPLIES_BYTES_MAX // (CACHED_REPLY_BYTES_MAX - 100)
    for number in range(count):
        answers.put("/b", pack_int(number), bytes(CACHED_REPLY_BYTES_MAX - 100))
    assert len(answers) < count


@pytest.mark.slow
def test_invalidated_replies_free_space() -> None:
    answers = ResponseCache()
    for number in range(10 * CACHED_REPLIES_BYTES_MAX // CACHED_REPLY_BYTES_MAX):
        answers.put("/hot", b"r", bytes(CACHED_REPLY_BYTES_MAX - 1))
        answers.put("/hot", b"r", bytes(CACHED_REPLY_BYTES_MAX - 1))
        answers.put("/kept", b"k", b"reply")
        answers.invalidate("/hot")
        assert answers.get(b"r") is None, number
    assert answers.get(b"k") == b"reply"
