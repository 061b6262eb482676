"""A server that waits for an ensemble: it tells who asks that it has none, and founds one if it is told to.

Synopsis::

    waiting = Waiting(config, others, disk)
    async with waiting.listening():
        answers = await waiting.ensemble()  # None: it was founded here
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from math import inf
from typing import Final

import trio

from coord.config import Config
from coord.errors import CoordError
from coord.listening import listen
from coord.logs import fields
from coord.operating.joining.asking import Answer, Answers, Others, newcomer
from coord.operating.joining.pace import Pace
from coord.replica.members.introduction import About, AboutMyself, Stranger
from coord.server.network.handshake import NOBODY, Identity, Purpose, meet
from coord.server.network.member_tls import MemberTls

log = logging.getLogger("coord.server")

FOUNDING: Final = "is being founded"
HAS_DATA: Final = "is to be founded with data"
"""both in place of an ensemble's id"""
REMINDER_SECONDS: Final = 60.0


class CannotFound(CoordError):
    """There is an ensemble, or there may be one."""


@asynccontextmanager
async def answering_probes(config: Config, port: int, about: AboutMyself) -> AsyncIterator[None]:
    """Answer handshakes without being a member, during the block. Raises `OSError` if the port is taken."""
    me, tls = Identity(NOBODY, config.member_secret), MemberTls(config, trio.current_time)

    async def answer(stream: trio.SocketStream) -> None:
        try:
            secured = await tls.accept(stream)
            await meet(
                secured, me, Purpose.ELECTION, (), about, refusal=tls.refusal(secured), or_clients=True
            )
        except (Stranger, OSError) as error:
            log.debug("turned away", extra=fields(reason=error))
        finally:
            await trio.aclose_forcefully(stream)

    listener = trio.SocketListener(trio.socket.from_stdlib_socket(listen("0.0.0.0", port)))
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(partial(trio.serve_listeners, answer, [listener]))
        yield
        nursery.cancel_scope.cancel()


class Waiting:
    def __init__(
        self, config: Config, others: Others, disk: str, port: int, pace: Pace, *, has_data: bool
    ) -> None:
        """`disk`: the number of this server's disk. `port`: where members hear others. `has_data`: of a
        server that was alone. So it can found an ensemble, and joins none, whose data would replace them."""
        self._others = others
        self._disk = disk
        self._port = port
        self._pace = pace
        self._has_data = has_data
        self._config = config
        self._ask_as = partial(newcomer, disk)  # who founds asks as others do, and is not refused
        self.status = "the server waits for an ensemble"
        self._is_founding = False
        self._is_founded = trio.Event()

    def about(self) -> About:
        return newcomer(self._disk, FOUNDING if self._is_founding else HAS_DATA if self._has_data else "")

    def listening(self) -> AbstractAsyncContextManager[None]:
        return answering_probes(self._config, self._port, self.about)

    async def ensemble(self) -> list[Answer] | None:
        """Return the members of the ensemble behind the name, as soon as there is one; None if it is founded
        here."""
        said, say_at = "", -inf
        while not self._is_founded.is_set():
            answers = await self._others.ask(self._ask_as)
            found = answers.ensembles
            if len(found) == 1 and not self._has_data:
                return answers.members
            why = "; ".join(f"{one} at {where}" for one, where in sorted(found.items()))
            if len(found) == 1:
                why = (
                    f"this server has data, which those of the ensemble {why} would replace: empty its folder"
                )
            else:
                why = f"there are several: {why}" if found else _why_not(answers)
            now = trio.current_time()
            if why != said or now >= say_at:
                said, say_at = why, now + REMINDER_SECONDS
                is_free = not (found or answers.refused) and answers.all
                ways = {"to_found_one": "coord init, once"} if is_free else {}
                hint = "; run `coord init` once to bootstrap one" if is_free else ""
                self.status = f"the server waits for an ensemble behind {self._others}{hint}"
                log.warning("waiting for an ensemble", extra=fields(behind=self._others, reason=why, **ways))
            with trio.move_on_after(self._pace.again):
                await self._is_founded.wait()
        return None

    async def found(self) -> str:
        """Found an ensemble, unless there may be one. Return what the operator should know. Raises
        `CannotFound`."""
        self._is_founding = True  # first: of two that begin at the same time, one sees the other
        try:
            until = trio.current_time() + self._pace.founding
            while True:
                answers = await self._others.ask(self._ask_as)
                self._look_for_others(answers)
                if trio.current_time() >= until:
                    break
                await trio.sleep(self._pace.founding / 10)
        except BaseException:
            self._is_founding = False
            raise
        self._is_founded.set()
        silent = "; ".join(f"{one}: {why}" for one, why in answers.silent.items())
        return f"make sure that there are no data where nobody answers: {silent}" if silent else ""

    def _look_for_others(self, answers: Answers) -> None:
        """Raises `CannotFound`."""
        for one in answers.all:
            if one.about.disk == self._disk:
                continue
            if one.about.ensemble == FOUNDING:
                raise CannotFound(f"another one is being founded at {one.address}: try again if that fails")
            if one.about.ensemble == HAS_DATA:
                raise CannotFound(f"there are data at {one.address}: found it there, or empty that folder")
            if one.member != NOBODY or one.about.ensemble:
                what = "does not join, because of its own data" if self._has_data else "joins by itself"
                raise CannotFound(f"there is one at {one.address}, which this server {what}")
        for address, why in answers.refused.items():
            raise CannotFound(f"there may be one at {address}, which says: {why}")


def _why_not(answers: Answers) -> str:
    there = {**answers.silent, **answers.refused}
    there |= {str(one.address): "waits, too" for one in answers.all}
    return "; ".join(f"{address}: {why}" for address, why in sorted(there.items()))
