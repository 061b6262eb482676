"""Many syncs share one request to the leader and one round of pings, and each is answered in order."""

from __future__ import annotations

from coord.errors import ErrorCode
from coord.replica.members.replica_messages import Sync, Synced, decode, encode
from coord.wire.peer_messages import LinkMessage, Payload, Ping, Pong
from coord.wire.records import (
    ACL,
    AuthPacket,
    CreateRequest,
    Id,
    Op,
    PathRequest,
    SetDataRequest,
    WhoAmIReply,
    Xid,
)
from tests.unit.replica.member import FakeClient, Member, force_voters
from tests.unit.replica.voter import BOOTSTRAP_ENTRIES, Voter


def questions(messages: list[LinkMessage]) -> list[int]:
    """The tokens that were sent to the leader."""
    told = [decode(message.data) for message in messages if isinstance(message, Payload)]
    return [message.token for message in told if isinstance(message, Sync)]


def sync(talker: FakeClient) -> int:
    return talker.send(Op.SYNC, PathRequest("/"))


def test_all_syncs_of_an_iteration_share_one_request() -> None:
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    talkers = [voter.open_client() for _ in range(5)]
    late = voter.open_client()
    voter.sent(link)
    xids = [sync(talker) for talker in talkers]
    voter.run_iteration()
    (token,) = questions(voter.sent(link))
    later = sync(late)
    voter.run_iteration()
    (another,) = questions(voter.sent(link))
    voter.receive(link, Payload(encode(Synced(token, 0))))
    assert [[header.xid for header, _ in talker.receive()] for talker in talkers] == [[xid] for xid in xids]
    voter.receive(link, Payload(encode(Synced(another, 0))))
    assert [header.xid for header, _ in late.receive()] == [later]


def test_an_unanswered_sync_is_resent_to_the_new_leader() -> None:
    voter = Voter()
    old_link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    xid = sync(ann)
    voter.run_iteration()
    (token,) = questions(voter.sent(old_link))
    voter.lose(old_link)
    new_link = voter.follow(2, epoch=2)
    assert questions(voter.sent(new_link)) == [token]
    assert ann.receive() == []
    voter.receive(new_link, Payload(encode(Synced(token, 0))))
    assert [header.xid for header, _ in ann.receive()] == [xid]


def answers(messages: list[LinkMessage]) -> list[int]:
    """The tokens of the questions that the leader has answered."""
    told = [decode(message.data) for message in messages if isinstance(message, Payload)]
    return [message.token for message in told if isinstance(message, Synced)]


def test_questions_of_a_turn_share_a_round() -> None:
    voter = Voter()
    voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    links = voter.lead()
    force_voters(voter.peer, {1, 2, 3, 4, 5})
    for link in links.values():
        voter.sent(link)
    for member, link in links.items():
        for token in (1, 2):
            voter.peer.receive(link, Payload(encode(Sync(10 * member + token))))
    voter.run_iteration()
    for link in links.values():
        (ping,) = [message for message in voter.sent(link) if isinstance(message, Ping)]
        voter.peer.receive(link, Pong(ping.number))
    voter.run_iteration()
    for member, link in links.items():
        assert answers(voter.sent(link)) == [10 * member + 1, 10 * member + 2]


def test_a_leader_of_three_believes_the_follower_that_asks() -> None:
    """The two are a quorum: nobody else could have led when the question was sent."""
    voter = Voter()
    voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    links = voter.lead()
    voter.sent(links[2])
    voter.receive(links[2], Payload(encode(Sync(7))))
    said = voter.sent(links[2])
    assert answers(said) == [7]
    assert not any(isinstance(message, Ping) for message in said)


def test_an_answer_confirms_the_syncs_that_had_come_when_it_was_requested() -> None:
    """Also those behind a write, but not those that came later."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    voter.sent(link)
    first, second = sync(ann), sync(ann)
    write = ann.send(Op.SET_DATA, SetDataRequest("/", b"", -1))
    behind = sync(ann)
    voter.run_iteration()
    (token,) = questions(voter.sent(link))
    later = sync(ann)
    voter.receive(link, Payload(encode(Synced(token, 0))))
    assert [header.xid for header, _ in ann.receive()] == [first, second]
    voter.commit(link, voter.proposed(link))
    assert [header.xid for header, _ in ann.receive()] == [write, behind]
    (another,) = questions(voter.sent(link))
    assert another != token
    voter.receive(link, Payload(encode(Synced(another, 0))))
    assert [header.xid for header, _ in ann.receive()] == [later]


def test_a_sync_that_came_later_is_asked_about_when_the_one_before_it_is_answered() -> None:
    """Not in the next iteration, which may come much later."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    sync(ann)
    voter.run_iteration()
    (token,) = questions(voter.sent(link))
    sync(ann)
    voter.peer.receive(link, Payload(encode(Synced(token, 0))))
    voter.replica.exchange_messages()
    messages = [message for to, message in voter.peer.ready.take_messages() if to == link]
    assert len([message for message in messages if isinstance(message, Payload)]) == 1


def test_each_sync_that_comes_alone_is_asked_about() -> None:
    """However many the connection has had before."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    voter.sent(link)
    for _ in range(4):
        xid = sync(ann)
        voter.run_iteration()
        assert ann.receive() == []
        (token,) = questions(voter.sent(link))
        voter.receive(link, Payload(encode(Synced(token, 0))))
        assert [header.xid for header, _ in ann.receive()] == [xid]


def test_waiting_requests_keep_the_identities_of_their_time() -> None:
    """Behind a sync and behind a write: an identity that is added later does not count for them."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    voter.sent(link)
    mine = CreateRequest("/mine", b"", [ACL(31, Id("auth", ""))], 0)
    first, early, nobody = sync(ann), ann.send(Op.CREATE, mine), ann.send(Op.WHO_AM_I)
    ann.send(Op.AUTH, AuthPacket(0, "digest", b"ann:secret"), xid=Xid.AUTH)
    late, somebody = ann.send(Op.CREATE, mine), ann.send(Op.WHO_AM_I)
    voter.run_iteration()
    (token,) = questions(voter.sent(link))
    voter.receive(link, Payload(encode(Synced(token, 0))))
    voter.commit(link, voter.proposed(link))
    told = {header.xid: (header.err, reply) for header, reply in ann.receive()}
    errors = {xid: err for xid, (err, _) in told.items()}
    assert errors == {first: 0, early: ErrorCode.INVALID_ACL, nobody: 0, Xid.AUTH: 0, late: 0, somebody: 0}
    schemes = [
        [identity.scheme for identity in WhoAmIReply.from_bytes(told[xid][1]).identities]
        for xid in (nobody, somebody)
    ]
    assert schemes == [["ip"], ["ip", "digest"]]


def test_the_only_voter_answers_a_sync_after_what_it_has_committed() -> None:
    """An observer may have applied that write already, and shown it to a client."""
    member = Member()
    writer, reader = member.open_client(), member.open_client()
    writer.send(Op.SET_DATA, SetDataRequest("/", b"new", -1))
    member.propose()
    work, member.writing = member.writing, None
    member.replica.persisted(work.ticket)
    sync(reader)
    member.flush()
    assert not reader.receive()
    member.replica.apply_committed()
    member.run_iteration()
    assert [header.zxid for header, _ in reader.receive()] == [member.replica.peer.committed]
