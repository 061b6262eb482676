"""Chooses the epoch from which a rollback continues, so that its fencing tokens exceed the lost history's.

The epoch comes from the clock, or from the highest token that the operator names, whichever is later
(docs/design/divergent_histories.md).
"""

from __future__ import annotations

import argparse
import sys
import time
from typing import Final, NamedTuple

from coord.limits import EPOCHS_SKIPPED
from coord.replica.clients.session_tracker import avoid_session_ids, epoch_in_session_id
from coord.state.machine import Machine
from coord.wire.tokens import last_token_of, parse_fencing_token, precision_note
from coord.zab.clock_epochs import epoch_at, is_clock_epoch, start_of
from coord.zab.history import epoch_of

RAISE_OPTION: Final = "--raise-tokens-above"

_CLOCK_LAG_EPOCHS_MAX: Final = 20
"""A rollback waits for a clock that is up to ten seconds behind the state."""
_CLOCK_EPOCH_MAX: Final = (1 << 31) - EPOCHS_SKIPPED
"""A zxid is a signed 64-bit number, and later elections need epochs, too."""
_FIRST_ELECTIONS: Final = 8
"""An upper estimate of the elections between a rollback and the expiry of the sessions that it restored."""

_REMEDY: Final = (
    "run `coord raise-tokens --above TOKEN` with the highest earlier token before clients take locks"
)


class RollbackEpoch(NamedTuple):
    accepted: int
    """The accepted epoch of the new disk. The first leader chooses a later one."""
    clock: float
    """The Unix time at which the epoch was chosen."""
    is_clock_plausible: bool
    has_highest_token: bool
    """Whether the operator has named the highest token of the lost history."""

    @property
    def _is_ahead_of_clock(self) -> bool:
        slack = _CLOCK_LAG_EPOCHS_MAX + _FIRST_ELECTIONS
        return not self.is_clock_plausible or self.accepted > epoch_at(self.clock) + slack

    def wait_for_clock(self) -> None:
        """Wait until the next rollback, however soon it comes, reads a later epoch than the first leader's.
        Return at once if that would take more than some seconds."""
        if not self._is_ahead_of_clock:
            first_leader = self.accepted + 1
            time.sleep(max(0, start_of(first_leader + 1) - time.time()))

    def report(self, command: str) -> None:
        """Tell the operator where the tokens continue, and what that relies on."""
        floor = last_token_of(self.accepted)
        shown = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(self.clock))
        print(f"fencing tokens: above {floor}")
        if self.has_highest_token:
            if self._is_ahead_of_clock:
                print(
                    f"They are ahead of the clock, so a later restore or salvage needs {RAISE_OPTION}, too."
                )
        elif self.is_clock_plausible:
            print(
                f"They derive from this machine's clock, which shows {shown}. If that is wrong, correct it "
                f"and start over. If earlier tokens were higher, {_REMEDY}."
            )
        else:
            print(
                f"{command}: warning: this machine's clock shows {shown}, which is implausible or behind the "
                f"data's epoch. The new ensemble skips {EPOCHS_SKIPPED:,} epochs instead, so it may repeat "
                f"earlier fencing tokens. Start over with {RAISE_OPTION}, or {_REMEDY}",
                file=sys.stderr,
            )
        if note := precision_note(floor):
            print(note)


def choose_epoch(machine: Machine, accepted_before: int, highest_token: int | None) -> RollbackEpoch:
    """Choose the epoch for the state `machine`, whose old disk had accepted the epoch `accepted_before`."""
    known = max(accepted_before, epoch_of(machine.zxid))
    clock = time.time()
    now = epoch_at(clock)
    is_plausible = is_clock_epoch(now) and known - _CLOCK_LAG_EPOCHS_MAX <= now <= _CLOCK_EPOCH_MAX
    epoch = max(known, now) if is_plausible else known + EPOCHS_SKIPPED
    epoch = max(epoch, epoch_of(highest_token or 0))
    used = map(epoch_in_session_id, machine.sessions.timeouts)
    accepted = avoid_session_ids(epoch, used, _FIRST_ELECTIONS)
    return RollbackEpoch(accepted, clock, is_plausible, highest_token is not None)


def add_raise_option(parser: argparse.ArgumentParser) -> None:
    """Add the option whose value becomes `highest_token`."""
    parser.add_argument(
        RAISE_OPTION,
        dest="highest_token",
        type=_parse_highest_token,
        metavar="NUMBER",
        help="make all fencing tokens exceed this one, whatever the clock shows. `coord inspect` prints the "
        "highest token of a discarded data directory",
    )


def _parse_highest_token(text: str) -> int:
    try:
        return parse_fencing_token(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
