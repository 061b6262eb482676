"""Tests the follower's side of ZooKeeper's quorum protocol, without a connection."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.errors import ProtocolError
from coord.operating.takeover.learner import (
    Learner,
    Packet,
    PacketBuffer,
    PacketType,
    StaleLeader,
    transaction_in,
)
from coord.storage.zookeeper.transaction_log import LogEntry
from coord.wire.jute import pack_int, pack_long
from tests.support.extent import extent

CONFIG = b"server.1=a:2888:3888:participant\nserver.2=b:2888:3888:participant\nversion=0"
EPOCH = 5 << 32


def proposal(zxid: int) -> Packet:
    header = pack_long(7) + pack_int(1) + pack_long(zxid) + pack_long(0) + pack_int(-10)
    return Packet(PacketType.PROPOSAL, zxid, header + pack_int(4000))


def sent(data: bytes) -> list[tuple[int, int]]:
    """Return the type and the zxid of each packet in the data."""
    packets, found = PacketBuffer(), []
    packets.feed(data)
    while packet := packets.take():
        found.append((packet.kind, packet.zxid))
    assert packets.take_rest() == b""
    return found


def followed(zxid: int, *packets: Packet) -> Learner:
    """Return a synchronized learner that has everything up to `zxid`, and these entries."""
    learner = Learner(1, zxid)
    for packet in (
        Packet(PacketType.LEADER_INFO, EPOCH, pack_int(0x10000)),
        *packets,
        Packet(PacketType.NEW_LEADER, EPOCH, CONFIG),
        Packet(PacketType.UP_TO_DATE, -1),
    ):
        learner.receive(packet)
    return learner


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(1, 20), st.integers(-1, 1 << 62), st.none() | st.binary(max_size=50))))
def test_packets_come_in_any_pieces(values: list[tuple[int, int, bytes | None]]) -> None:
    expected = [Packet(*value) for value in values]
    data = b"".join(packet.encode() for packet in expected)
    packets, found = PacketBuffer(), []
    for position in range(len(data)):
        packets.feed(data[position : position + 1])
        while packet := packets.take():
            found.append(packet)
    assert found == expected


@pytest.mark.slow
@settings(max_examples=extent(500))
@given(st.binary(max_size=100), st.sampled_from(list(PacketType)), st.binary(max_size=60))
def test_garbage_is_refused(data: bytes, kind: PacketType, body: bytes) -> None:
    packets, learner = PacketBuffer(), followed(EPOCH + 1)
    packets.feed(Packet(kind, EPOCH + 2, body).encode() + data)
    try:
        while packet := packets.take():
            learner.receive(packet)
    except ProtocolError:
        pass


def test_the_conversation_with_a_leader() -> None:
    learner = Learner(1, EPOCH + 3)
    assert sent(learner.follower_info()) == [(PacketType.FOLLOWER_INFO, 0)]
    leader_info = Packet(PacketType.LEADER_INFO, EPOCH, pack_int(0x10000))
    assert sent(learner.receive(leader_info)) == [(PacketType.ACK_EPOCH, EPOCH + 3)]
    for packet in (
        Packet(PacketType.DIFF, EPOCH + 4),
        proposal(EPOCH + 4),
        Packet(PacketType.COMMIT, EPOCH + 4),
        proposal(EPOCH + 5),
    ):
        assert learner.receive(packet) == b"", "the leader takes the next packet for that about NEW_LEADER"
    assert sent(learner.receive(Packet(PacketType.NEW_LEADER, EPOCH, CONFIG))) == [(PacketType.ACK, EPOCH)]
    assert learner.membership.voters == {1, 2}
    assert sent(learner.receive(Packet(PacketType.UP_TO_DATE, -1))) == [
        (PacketType.ACK, EPOCH),
        (PacketType.ACK, EPOCH + 5),
    ]
    assert sent(learner.receive(proposal(EPOCH + 6))) == [(PacketType.ACK, EPOCH + 6)]
    assert sent(learner.receive(Packet(PacketType.PING, EPOCH + 6))) == [(PacketType.PING, EPOCH + 6)]
    assert learner.take_committed() == [transaction_in(proposal(EPOCH + 4))]
    assert [entry.zxid for entry in learner.proposed] == [EPOCH + 5, EPOCH + 6]
    with pytest.raises(ProtocolError, match="was committed out of order"):
        learner.receive(Packet(PacketType.COMMIT, EPOCH + 6))


def test_what_a_leader_sends_again_counts_once() -> None:
    """A leader sends commits before it applies them, and compares a follower's zxid with its applied
    state."""
    again = [proposal(EPOCH + 3), Packet(PacketType.COMMIT, EPOCH + 3)]
    learner = followed(EPOCH + 3, Packet(PacketType.TRUNCATE, EPOCH + 2), *again)
    assert (learner.take_committed(), learner.zxid) == ([], EPOCH + 3)


def test_a_leader_with_older_data_is_refused() -> None:
    with pytest.raises(ProtocolError, match="has gone back from zxid 0x400000009 to 0x400000002"):
        followed((4 << 32) + 9, Packet(PacketType.TRUNCATE, (4 << 32) + 2))


def test_a_leader_that_has_missed_an_election() -> None:
    with pytest.raises(StaleLeader, match="the leader has epoch 5, after 6"):
        Learner(1, EPOCH + 1, epoch=6).receive(Packet(PacketType.LEADER_INFO, EPOCH, pack_int(0x10000)))


def test_the_members_change() -> None:
    text = CONFIG.replace(b"server.2", b"server.3")
    body = pack_int(17) + b"/zookeeper/config" + pack_int(len(text)) + text + pack_int(-1)
    header = pack_long(7) + pack_int(1) + pack_long(EPOCH + 1) + pack_long(0) + pack_int(16)
    learner = followed(EPOCH)
    learner.receive(Packet(PacketType.PROPOSAL, EPOCH + 1, header + body))
    assert learner.is_changing_members, "now majorities of both lists count"
    learner.receive(Packet(PacketType.COMMIT_AND_ACTIVATE, EPOCH + 1, pack_long(1)))
    assert learner.membership.voters == {1, 3}
    assert not learner.is_changing_members
    assert learner.take_committed() == [LogEntry(7, 1, EPOCH + 1, 0, 16, body)]


def test_a_barrier_follows_an_acknowledgement() -> None:
    learner = followed(EPOCH + 3)
    assert sent(learner.barrier()) == [(PacketType.ACK, EPOCH + 3), (PacketType.REVALIDATE, -1)]
    assert learner.pending_barriers == 1
    learner.receive(Packet(PacketType.REVALIDATE, -1, bytes(9)))
    assert learner.pending_barriers == 0


def test_a_request_that_zookeeper_could_not_decode() -> None:
    """It is proposed with the zxid of the one before it."""
    learner = followed(EPOCH)
    error = Packet(
        PacketType.PROPOSAL, EPOCH + 1, (proposal(EPOCH + 1).data or b"")[:-8] + pack_int(-1) + pack_int(-5)
    )
    for packet in (proposal(EPOCH + 1), error, proposal(EPOCH + 2)):
        learner.receive(packet)
    for zxid in (EPOCH + 1, EPOCH + 1, EPOCH + 2):
        learner.receive(Packet(PacketType.COMMIT, zxid))
    assert [entry.zxid for entry in learner.take_committed()] == [EPOCH + 1, EPOCH + 2]
