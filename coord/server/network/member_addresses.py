"""Decides where this member connects: the addresses of the other members, and the upstream of an observer.

All members share the member list in the transaction log, but a member may be reachable under a different
name, so its line in zoo.cfg is tried as well. If a member has moved or is in neither list, its address comes
from its own handshake or from the lists of other members. The last resort is the host that it connected from.
A *former address* in any of these lists is skipped: it belongs to the original, if this member is a copy.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from coord.config import Config, Member
from coord.config.values import InvalidValue, parse_member
from coord.replica.members.deployment import Deployment, confirms_any, used_lines
from coord.replica.members.peer_info import PeerInfo
from coord.server.network.member_sockets import own_addresses_of
from coord.zab.following import Following
from coord.zab.peer import Peer, Role


class MemberAddresses:
    def __init__(self, config: Config, deployment: Deployment) -> None:
        self._deployment = deployment
        self._config = config
        self.peer_infos: dict[int, PeerInfo] = {}
        """By member id, the `PeerInfo` from the latest handshake."""
        self.source_hosts: dict[int, str] = {}
        """By member id, the host from which the member last connected."""

    def candidates(self, member: int) -> list[Member]:
        """Return the addresses at which to try the member."""
        advertised = _parse_server_line(self.peer_infos.get(member, PeerInfo()).server_line)
        lists = [*self._own_lists(), {member: advertised} if advertised else {}]
        addresses = self._usable(member, lists) or self._usable(member, self._lists_of_others())
        if advertised is None or member not in self.source_hosts:
            return addresses
        # Without the recorded address, an outdated line in zoo.cfg may be all that is left.
        has_former = any(address.member == member for address in self._deployment.former)
        if addresses and not has_former:
            return addresses
        return _distinct([*addresses, advertised._replace(host=self.source_hosts[member])])

    def neighbors(self, member: int, election_port: int) -> set[str]:
        """Return the hosts of the other members, including this one, that use this election port."""
        lines = (line for members in self._own_lists() for key, line in members.items() if key != member)
        return {line.host for line in lines if line.election_port == election_port}

    def is_only_source(self, member: int, host: str) -> bool:
        """Whether `host` is a candidate only because the member has connected from there."""
        advertised = advertised_host(self.peer_infos.get(member, PeerInfo()).server_line)
        stated = {advertised, *(line.host for line in self.listed(member))}
        return host == self.source_hosts.get(member) and host not in stated

    def _usable(self, member: int, lists: Iterable[Mapping[int, Member]]) -> list[Member]:
        return _distinct(self._deployment.usable(members).get(member) for members in lists)

    def listed(self, member: int) -> list[Member]:
        """Return the member's addresses in this server's lists or, failing that, in other members' lists."""
        own = _distinct(members.get(member) for members in self._own_lists())
        return own or _distinct(members.get(member) for members in self._lists_of_others())

    def hosts_of(self, member: int, claimed: str) -> set[str]:
        """Return the hosts whose certificates identify the member. An unlisted server or a client may claim
        the host of any listed member, because that member's certificate would admit it anyway."""
        all_hosts = {line.host for members in self._own_lists() for line in members.values()}
        return {line.host for line in self.listed(member)} or all_hosts & {claimed}

    def replacement_advice(self, member: int) -> str:
        """Return how to make `hosts_of` accept a new machine with this id, or "" if that needs no step. A new
        joined member gets a new id. The text is short, because the handshake truncates a long reason."""
        if self._config.joins or not self.listed(member):
            return ""
        advice = f"if a new machine has id {member}, run `coord reconfig --add`"
        if member in self._deployment.recorded().members:
            return f"{advice} with its server line"
        return f"{advice}; if that fails, change server.{member} in each zoo.cfg and restart the members"

    def known_ids(self) -> set[int]:
        return {key for members in (*self._own_lists(), *self._lists_of_others()) for key in members}

    def _own_lists(self) -> list[Mapping[int, Member]]:
        """Return this server's member lists: the one in the log, the one in zoo.cfg, and the copy saved
        outside the data directory if it is newer than the log's."""
        present = self._deployment.recorded()
        saved = self._config.kept_members
        lists = [present.members, self._config.members]
        return [*lists, saved.members] if saved and saved.version > present.version else lists

    def _lists_of_others(self) -> list[Mapping[int, Member]]:
        """Return the lists from the other members' handshakes. This member's log may be lost or outdated."""
        return [used_lines(peer_info) for peer_info in self.peer_infos.values()]


async def has_moved(config: Config, recorded: Mapping[int, Member]) -> bool:
    """Whether neither the server lines nor the machine confirm a recorded address."""
    if confirms_any(config.members, recorded):
        return False
    me = config.reader_of or config.my_id
    own_line = config.members[me]
    listed = recorded.get(me)
    if listed is None or listed.election_port != own_line.election_port:
        return True
    if not listed.has_reachable_host:  # The member was once the only voter, so only the other lines can tell.
        others = config.members.keys() & recorded.keys() - {me}
        return bool(others) or (config.joins and len(recorded) > 1)
    addresses = await own_addresses_of(listed.host)
    if own_line.has_reachable_host and not config.quorum_listen_on_all_ips:
        addresses &= await own_addresses_of(own_line.host)
    return not addresses


def advertised_host(server_line: str) -> str:
    """Return the host in the server line that a member advertises, or "" if it has no reachable one."""
    address = _parse_server_line(server_line)
    return address.host if address and address.has_reachable_host else ""


def _parse_server_line(text: str) -> Member | None:
    try:
        return parse_member(text)
    except InvalidValue:
        return None


def _distinct(addresses: Iterable[Member | None]) -> list[Member]:
    """Remove duplicates, and entries without a reachable host."""
    return list(
        {address[:3]: address for address in addresses if address and address.has_reachable_host}.values()
    )


# -- observer masters ----------------------------------------------------------------------------------

ATTEMPTS_PER_FOLLOWER: Final = 4
"""A follower closes an observer's link until it is established itself, so the observer retries there."""
ATTEMPTS_BEFORE_LEADER: Final = 24
"""After this many failures an observer tries the leader, in case no follower has the port open."""
ATTEMPT_RESET_SECONDS: Final = 5.0
"""A longer gap between two attempts means that the first one succeeded, so the count restarts."""


class UpstreamChooser:
    """Chooses the member that this one replicates from: the leader, or an *observer master*.

    An observer master is a follower that serves observers on `observerMasterPort`. Observers are spread over
    the followers by id. If a follower does not serve an observer, the observer tries the other followers, and
    finally the leader.

    The `Following` role ends if no master answers in time, which interrupts the current attempt. If that was
    the role's first attempt, the follower has had the whole timeout, and the observer tries the next one. A
    later attempt had less time than a slow link may need, so the next role repeats it.
    """

    def __init__(self, config: Config, peer: Peer) -> None:
        self._config = config
        self._peer = peer
        self._searches = -1
        self._attempts = 0
        self._attempts_left = 0  # at the current follower
        self._last_at = 0.0
        self._role: Role | None = None  # the role in which the last attempt began
        self._was_first_of_role = False

    def choose(self, leader: int, now: float) -> tuple[int, int]:
        """Return the member to connect to, and its observer master port or 0 for the leader. `now` is in
        seconds."""
        config, peer = self._config, self._peer
        followers = sorted({*peer.quorum.voters} - {leader})
        needs_leader = peer.ready.take_direct_link_request()
        if (
            not config.observer_master_port
            or config.reader_of  # a read replica
            or peer.is_voter
            or not followers
            or needs_leader
        ):
            return leader, 0
        self._count_attempt(now)
        if self._attempts % ATTEMPTS_BEFORE_LEADER == 0:
            return leader, 0
        if self._attempts_left == 0:
            self._searches += 1
            self._attempts_left = ATTEMPTS_PER_FOLLOWER
        self._attempts_left -= 1
        return pick_follower(config.my_id, self._searches, followers), config.observer_master_port

    def skip_follower(self) -> None:
        """Make the next attempt go to the next follower."""
        self._attempts_left = 0

    def _count_attempt(self, now: float) -> None:
        """Count a new attempt, and skip the follower if the previous attempt has lasted long enough."""
        if now - self._last_at >= ATTEMPT_RESET_SECONDS:
            self._attempts = 0
            self.skip_follower()
        is_first_of_role = self._peer.role is not self._role
        if is_first_of_role and self._was_first_of_role:
            self.skip_follower()
        self._attempts += 1
        self._last_at = now
        self._role = self._peer.role
        self._was_first_of_role = is_first_of_role

    @property
    def is_outdated(self) -> bool:
        """Whether this member uses an observer master, but needs the leader as a current or future voter."""
        role = self._peer.role
        is_indirect = (
            isinstance(role, Following) and role.link is not None and role.link.member != role.leader
        )
        return is_indirect and (self._peer.is_voter or self._peer.ready.direct_link_requested)


def pick_follower(observer: int, search: int, followers: Collection[int]) -> int:
    """Return the follower that an observer tries in round `search`, counted from 0. Successive rounds try all
    followers. Observers that lose the same follower move to different ones."""
    others = list(followers)
    count = len(followers)
    first = others.pop(observer % count)
    offset = search % count
    return others[(observer // count + offset) % len(others)] if offset else first
