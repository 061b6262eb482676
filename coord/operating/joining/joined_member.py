"""A member that finds the others by a name (`coord serve --join`): from its first start until it leaves.

docs/design/joining.md has the reasons.

Synopsis::

    member = JoinedMember(config, Others(config, read_name("zk.example.org")))
    await member.serve(partial(serve, member), trio.sleep_forever)
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

import trio

from coord.config import Config, Member
from coord.errors import CoordError
from coord.logs import fields
from coord.operating.joining.asking import TRY_AGAIN, Others, newcomer
from coord.operating.joining.beginning import Beginning, members_by
from coord.operating.joining.folder_commands import serve_commands
from coord.operating.joining.own_disk import OwnDisk, own_disk
from coord.operating.joining.own_place import OwnPlace
from coord.operating.joining.pace import USUAL, Pace
from coord.operating.joining.probe import Conflict, Probe
from coord.operating.joining.staying import Staying
from coord.operating.joining.waiting import REMINDER_SECONDS, answering_probes
from coord.server.disk.failure import DiskFailure
from coord.server.environment import Environment
from coord.server.instruments import Instruments

if TYPE_CHECKING:
    from coord.client.client import Client
    from coord.server.server import Server

log = logging.getLogger("coord.server")

End = Callable[[], Awaitable[object]]
"""returns when a server is to end"""


class CannotLeave(CoordError):
    """The ensemble needs this member, or cannot be changed now."""


class JoinedMember:
    def __init__(
        self,
        config: Config,
        others: Others,
        place: Member | None = None,
        environment: Environment | None = None,
        instruments: Callable[[], Instruments] = Instruments,
        pace: Pace = USUAL,
    ) -> None:
        """`config` lists no members. `place`: where others reach this one; None: at the address that it has
        on the way to them. `environment`, `instruments`: see `DiskFailure`."""
        self.config = config
        self._others = others
        self._told = place
        self._pace = pace
        self._run_server = partial(DiskFailure, environment=environment, instruments=instruments)
        self._beginning: Beginning | None = None
        self._member: DiskFailure | None = None
        self._staying: Staying | None = None
        self._stopped = ""
        self.probe = Probe(others, lambda: self.server, pace)
        self._has_folder = trio.Event()
        self._removed = trio.Event()

    @property
    def server(self) -> Server | None:
        return self._member.server if self._member is not None else None

    def why_no_server(self) -> str:
        """Return why no server runs on purpose. "" means that one runs, starts, or waits for its disk."""
        if self._member is None and self._beginning is not None and not self._stopped:
            return self._beginning.status
        return self._stopped

    async def retire(self) -> None:
        if self._member is not None:
            await self._member.retire()

    async def run(self) -> None:
        """Join, and serve for ever. Raises the errors that end a server."""
        with own_disk(self.config) as disk:
            self._has_folder.set()
            number = disk.owner.disk
            place = OwnPlace(self.config, self._others, number, self._told, self._pace)
            self._beginning = Beginning(self.config, self._others, place, disk, self._pace)
            self.config = await self._beginning.settings()
        conflict = self._beginning.conflict or await self._serve_until_conflict(disk)
        await self._stay_stopped(conflict, disk)

    async def _serve_until_conflict(self, disk: OwnDisk) -> Conflict:
        self._member = self._run_server(self.config)
        async with trio.open_nursery() as nursery:
            self._staying = Staying(
                *(self.config, self._others, lambda: self.server, disk, self._pace),
                is_named=self._told is not None,
            )
            nursery.start_soon(self._stay, self._staying)
            nursery.start_soon(self._member.run)
            conflict = await self.probe.run()
            nursery.cancel_scope.cancel()
        return conflict

    async def _stay_stopped(self, conflict: Conflict, disk: OwnDisk) -> None:
        """Serve no clients, but keep answering probes, so that the other side reports the conflict, too. The
        process stays alive because a supervisor would restart it at once."""
        remedy = (
            f"to join as a new member, stop this server, run `{disk.command_to_set_aside()}`, and start it "
            "again; if this server has the right data, stop the other side and restart this server"
        )
        self._stopped = f"this member has stopped serving: {conflict}; {remedy}"
        about = partial(newcomer, disk.owner.disk, self.probe.ensemble or disk.owner.ensemble)
        async with answering_probes(self.config, self.config.own_line.election_port, about):
            while True:
                log.error("this member has stopped serving", extra=fields(reason=conflict, remedy=remedy))
                await trio.sleep(REMINDER_SECONDS)

    async def _stay(self, staying: Staying) -> None:
        await staying.run()
        log.warning("this member was removed from the ensemble, and ends")
        self._removed.set()

    async def serve(self, serve: Callable[[End], Awaitable[None]], until: End) -> None:
        """Have `serve` run this member, and obey commands, until `until` returns or the member is removed."""

        async def until_either() -> None:
            async with trio.open_nursery() as nursery:
                for end in (until, self._until_removed):
                    nursery.start_soon(_cancel_after, end, nursery.cancel_scope)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._obey)
            await serve(until_either)
            nursery.cancel_scope.cancel()

    async def _obey(self) -> None:
        await self._has_folder.wait()  # another server may run there
        assert self.config.data_dir is not None
        await serve_commands(self.config.data_dir / "coord", {"init": self.found, "leave": self.leave})

    async def _until_removed(self) -> None:
        await self._removed.wait()
        await self.retire()

    # -- commands (see `folder_commands`) -------------------------------------------------------------

    async def found(self) -> str:
        """`coord init`. Return what the operator should know. Raises `CannotFound`."""
        assert self._beginning is not None
        return await self._beginning.found()

    async def leave(self) -> str:
        """`coord leave`: remove this member from the list. Return who is left. Raises `CoordError`."""
        server = self.server
        if server is None or not server.has_recovered:
            raise CannotLeave("this server belongs to no ensemble yet")
        about, reason = server.replica.members.about, ""
        with trio.move_on_after(self._pace.leaving):
            while True:
                answers = await self._others.ask(about, server.replica.members.present.members.values())
                try:
                    async with self._others.client(answers.members, about) as zk:
                        return await self._leave_by(zk)
                except TRY_AGAIN as error:
                    reason = str(error)
                await trio.sleep(self._pace.again)
        raise CannotLeave(f"the others cannot go on without it now: {reason}")

    async def _leave_by(self, zk: Client) -> str:
        me, present = self.config.my_id, await members_by(zk)
        if me in present.members:
            if present.voters <= {me}:
                raise CannotLeave("this is the only voter: to end the ensemble, stop the server")
            assert self._staying is not None
            self._staying.expect_removal()
            await zk.reconfig(leaving=str(me))
            present = await members_by(zk)
        return str(present)


async def _cancel_after(end: End, scope: trio.CancelScope) -> None:
    await end()
    scope.cancel()
