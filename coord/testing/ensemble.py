"""Runs an ensemble of production servers in one trio loop, with fault injection.

Each member is an `EmbeddedServer`, which uses the loop's clock. Members connect over loopback, and each pair
has a *gate* that can block its traffic to simulate a partition. For members that are processes, see
`processes`.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from itertools import combinations
from pathlib import Path
from typing import Any

import trio

from coord.config import Config
from coord.config.values import Member
from coord.internal.api.values import Duration
from coord.server.network.selector import SocketSelector
from coord.testing.client_partitions import are_clients
from coord.testing.clock import advance
from coord.testing.embedded import (
    EmbeddedEnvironment,
    EmbeddedServer,
    lose_grants,
    make_config,
    server_nursery,
    session_id_of,
)
from coord.testing.faults import HOST, Gate, GatedStream, Partition, Port

POLL_SECONDS = 0.005
TICK_SECONDS = 0.5


class MemberEnvironment(EmbeddedEnvironment):
    """A member's clock, sockets and storage. `gates` has the gate to each other member, by id."""

    def __init__(self, gates: Mapping[int, Gate]) -> None:
        super().__init__()
        self._gates = gates

    def wrap_member_stream(self, member: int, stream: trio.SocketStream) -> trio.abc.Stream:
        return GatedStream(stream, self._gates[member])

    def detach_link_socket(self, stream: trio.abc.Stream, sockets: SocketSelector) -> socket.socket:
        if isinstance(stream, GatedStream):
            return stream.detach(sockets)
        # This member accepted the connection. Only the end that opened it is gated.
        return super().detach_link_socket(stream, sockets)


class EmbeddedMember(EmbeddedServer):
    """A member of an ensemble. Its `partition` cuts it off from its clients, whereas
    `EmbeddedEnsemble.partition` cuts it off from other members."""

    @property
    def id(self) -> int:
        """The member's id."""
        return self.config.my_id

    @property
    def leads(self) -> bool:
        """Whether the member considers itself the leader, and accepts requests."""
        return self.server is not None and self.server.replica.serving and self.server.replica.peer.leading

    @property
    def serves(self) -> bool:
        """Whether the member is the leader, or is connected to one."""
        return self.server is not None and self.server.replica.serving


class EmbeddedEnsemble:
    """An ensemble in this trio loop. `members` are sorted by their ids, which start at 1."""

    def __init__(
        self, configs: Sequence[Config], ports: Sequence[Sequence[Port]], nursery: trio.Nursery
    ) -> None:
        ids = [config.my_id for config in configs]
        self._gates = {frozenset(pair): Gate() for pair in combinations(ids, 2)}
        self.members = tuple(
            EmbeddedMember(config, nursery, MemberEnvironment(self._gates_of(config.my_id)), member_ports)
            for config, member_ports in zip(configs, ports, strict=True)
        )
        """The members, sorted by their ids."""

    def __repr__(self) -> str:
        return f"<EmbeddedEnsemble {self.connect_string}>"

    @property
    def connect_string(self) -> str:
        """The address for clients: host and port of each member."""
        return ",".join(member.connect_string for member in self.members)

    def _gates_of(self, member: int) -> dict[int, Gate]:
        pairs = ((pair - {member}, gate) for pair, gate in self._gates.items() if member in pair)
        return {other: gate for others, gate in pairs for other in others}

    # -- the leader -----------------------------------------------------------------------------------

    @property
    def leader(self) -> EmbeddedMember | None:
        """The leader that can reach a majority, or None if there is none."""
        majority = len(self.members) // 2 + 1
        leaders = (member for member in self.members if member.leads)
        return next((member for member in leaders if len(self._reachable_from(member)) >= majority), None)

    async def wait_leader(self) -> EmbeddedMember:
        """Wait for a leader whose followers are ready, and return it. Without a majority this waits forever,
        so use `trio.fail_after`."""
        while (leader := self.leader) is None or not all(
            member.serves for member in self._reachable_from(leader)
        ):
            await trio.sleep(POLL_SECONDS)
        return leader

    def _reachable_from(self, origin: EmbeddedMember) -> list[EmbeddedMember]:
        """Return the running members that `origin` can reach, including itself."""
        gates = self._gates_of(origin.id)
        running = [member for member in self.members if member.running]
        return [member for member in running if member is origin or not gates[member.id].is_shut]

    async def kill_leader(self) -> EmbeddedMember:
        """Kill the leader (after waiting for one), and return it, so that it can be started again."""
        leader = await self.wait_leader()
        await leader.kill()
        return leader

    # -- sessions -------------------------------------------------------------------------------------

    def sessions(self) -> tuple[int, ...]:
        """The ids of all sessions. Raises `RuntimeError` while there is no leader."""
        if self.leader is None:
            raise RuntimeError("the ensemble currently has no leader: call wait_leader() first")
        return self.leader.sessions()

    async def expire_session(self, client: object) -> None:
        """Like `EmbeddedServer.expire_session`. On return, every member that is ready has applied it."""
        leader = await self.wait_leader()
        session_id = session_id_of(client)
        await leader.expire_session(session_id)
        lose_grants(client, session_id)
        while any(
            member.serves and session_id in member.sessions() for member in self._reachable_from(leader)
        ):
            await trio.sleep(POLL_SECONDS)

    def drop_connections(self) -> None:
        """Break all client connections to all members."""
        for member in self.members:
            if member.running:
                member.drop_connections()

    # -- the network and time -------------------------------------------------------------------------

    def partition(self, *members: Any) -> Partition:
        """Cut these members off from the others, or these coord clients off from all members, until `heal`.
        Members are given as objects or ids. They still reach each other, and clients still reach them. Can be
        used as a ``with`` block."""
        if are_clients(members):
            return self._partition_clients(members)
        isolated = {member if isinstance(member, int) else member.id for member in members}
        unknown = isolated - {member.id for member in self.members}
        if unknown or not isolated:
            given = ", ".join(map(str, sorted(unknown))) or "nobody"
            raise ValueError(f"member ids must be from 1 to {len(self.members)}, got {given}")
        for pair, gate in self._gates.items():
            if len(pair & isolated) == 1:
                gate.shut()
        return Partition(self._heal_members)

    def _partition_clients(self, clients: Sequence[object]) -> Partition:
        with ExitStack() as stack:
            for member in self.members:
                stack.enter_context(member.partition(*clients))
            return Partition(stack.pop_all().close)

    def heal(self) -> None:
        """End all partitions between members, and those of single clients."""
        self._heal_members()
        for member in self.members:
            member._environment.client_partitions.heal()

    def _heal_members(self) -> None:
        for gate in self._gates.values():
            gate.open()

    async def advance(self, seconds: Duration) -> None:
        """Let virtual time pass. An ensemble expires a silent session up to a sixth of its timeout plus two
        ticks late, because members report their clients' activity with a delay."""
        await advance(seconds)


@asynccontextmanager
async def embedded_ensemble(
    size: int = 3, *, data_dir: Path | str | None = None, tick_time: Duration = TICK_SECONDS, **settings: Any
) -> AsyncIterator[EmbeddedEnsemble]:
    """Run an ensemble for the duration of the block, which begins once a leader and its followers are ready.

    `tick_time` and `settings` are as for `embedded_server`. In `data_dir`, each member has a directory named
    by its id. A silent member is detected after half a tick. Raises the errors of `embedded_server`, and
    `ValueError` for a size below 2.
    """
    if size < 2:
        raise ValueError(f"an ensemble must have at least 2 members, got {size}")
    ports = {my_id: (Port(), Port()) for my_id in range(1, size + 1)}
    for pair in ports.values():
        for port in pair:
            port.reserve()
    members = {my_id: Member(HOST, peer.number, election.number) for my_id, (peer, election) in ports.items()}
    settings = {"tick_time": tick_time, "client_port": 0, "members": members, **settings}
    directories = {my_id: None if data_dir is None else Path(data_dir, str(my_id)) for my_id in members}
    configs = [make_config(my_id=my_id, data_dir=directories[my_id], **settings) for my_id in members]
    async with server_nursery() as nursery:
        ensemble = EmbeddedEnsemble(configs, list(ports.values()), nursery)
        try:
            for member in ensemble.members:
                await member.start()
            await ensemble.wait_leader()
            yield ensemble
        finally:
            with trio.CancelScope(shield=True):
                for member in ensemble.members:
                    await member.kill()
                    member.release()
                ensemble.heal()
