"""Builds the table of `coord top` from samples of each server's status.

The web console and `coord members` use parts of it. A value that a server does not report is None, and is
shown as ``-``. Sans-I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from coord.tools.formats import counted
from coord.tools.results import long_json
from coord.wire.records import in_hex
from coord.wire.server_status import UNREACHABLE, WAITING, ServerStatus, mode_label

UNKNOWN: Final = "-"


class Rates(NamedTuple):
    """Packets per second, including pings."""

    received: float | None = None
    sent: float | None = None


class Sample(NamedTuple):
    """The status of one server at one moment."""

    server: str
    time: float
    """Seconds on any clock that is the same for all samples."""
    status: ServerStatus


def rates(new: Sample, old: Sample | None) -> Rates:
    """Return the rates between two samples. A rate is None for the first sample and after a counter reset."""
    if old is None or new.time <= old.time:
        return Rates()
    seconds = new.time - old.time

    def rate(now: int | None, before: int | None) -> float | None:
        return None if now is None or before is None or now < before else (now - before) / seconds

    return Rates(rate(new.status.received, old.status.received), rate(new.status.sent, old.status.sent))


# -- the table ----------------------------------------------------------------------------------------

Cell = Callable[[Sample, Rates], str]


def _or_unknown(value: object) -> str:
    return UNKNOWN if value is None else str(value)


def _per_second(value: float | None) -> str:
    if value is None:
        return UNKNOWN
    return f"{value:.0f}" if value >= 10 else f"{value:.1f}"


def _milliseconds(latency: tuple[float, float, float] | None) -> str:
    return UNKNOWN if latency is None else "/".join(f"{value:.4g}" for value in latency)


COLUMNS: Final[dict[str, Cell]] = {
    "server": lambda sample, _: sample.server,
    "mode": lambda sample, _: mode_label(sample.status.mode),
    "zxid": lambda sample, _: UNKNOWN if sample.status.zxid is None else in_hex(sample.status.zxid),
    "epoch": lambda sample, _: _or_unknown(sample.status.epoch),
    "in/s": lambda _, rates: _per_second(rates.received),
    "out/s": lambda _, rates: _per_second(rates.sent),
    "latency ms": lambda sample, _: _milliseconds(sample.status.latency),
    "queued": lambda sample, _: _or_unknown(sample.status.outstanding),
    "conns": lambda sample, _: _or_unknown(sample.status.connections),
    "sessions": lambda sample, _: _or_unknown(sample.status.sessions),
    "znodes": lambda sample, _: _or_unknown(sample.status.znodes),
    "watches": lambda sample, _: _or_unknown(sample.status.watches),
}
"""The columns from left to right, the most important first. A narrow terminal shows only the first ones."""

LEFT_ALIGNED: Final = ("server", "mode")
"""Columns that are aligned to the left. The others are numbers."""


def cells(sample: Sample, rate: Rates) -> tuple[str, ...]:
    return tuple(cell(sample, rate) for cell in COLUMNS.values())


def columns_that_fit(rows: Sequence[Sequence[str]], width: int) -> int:
    """Return how many columns fit into `width` characters with two spaces between them, but at least one."""
    used, count = -2, 0
    for column in zip(*rows, strict=True):
        used += 2 + max(map(len, column))
        if used > width:
            break
        count += 1
    return max(count, 1)


def _descending(
    value: Callable[[Sample, Rates], float | None],
) -> Callable[[Sample, Rates], tuple[bool, float]]:
    """Return a sort key for descending `value`. Servers without a value come last."""

    def key(sample: Sample, rate: Rates) -> tuple[bool, float]:
        number = value(sample, rate)
        return number is None, -(number or 0)

    return key


SORT_KEYS: Final[dict[str, Callable[[Sample, Rates], Any]]] = {
    "server": lambda sample, rate: 0,  # keeps the order of the connection string
    "mode": lambda sample, _: (
        sample.status.mode != "leader",
        not sample.status.is_serving,
        sample.status.mode,
    ),
    "requests": _descending(lambda _, rate: rate.received),
    "latency": _descending(lambda sample, _: sample.status.latency and sample.status.latency[1]),
    "connections": _descending(lambda sample, _: sample.status.connections),
}


@dataclass(frozen=True)
class Overview:
    """The samples and rates of all servers at one time."""

    pairs: tuple[tuple[Sample, Rates], ...]

    def sorted(self, order: str) -> list[tuple[Sample, Rates]]:
        return sorted(self.pairs, key=lambda pair: SORT_KEYS[order](*pair))

    def headline(self) -> str:
        """Return a summary such as ``3 servers, 1 unreachable; leader: host1:2181``."""
        leaders = [sample.server for sample, _ in self.pairs if sample.status.mode == "leader"]
        modes = [sample.status.mode for sample, _ in self.pairs]
        text = counted(len(modes), "server")
        for mode in (UNREACHABLE, WAITING):
            if mode in modes:
                text += f", {modes.count(mode)} {mode_label(mode)}"
        if leaders:
            label = "leader" if len(leaders) == 1 else "leaders"
            text = f"{text}; {label}: {' and '.join(leaders)}"
        elif modes != ["standalone"]:
            text = f"{text}; no leader"
        summary = ensemble_summary(self.statuses.values())
        return f"{text}; {summary}" if summary else text

    @property
    def statuses(self) -> dict[str, ServerStatus]:
        return {sample.server: sample.status for sample, _ in self.pairs}

    def warnings(self) -> list[str]:
        """Return the warning about separate ensembles, if any, and each server's reason for not serving."""
        reasons = [f"{name}: {status.reason}" for name, status in self.statuses.items() if status.reason]
        return [*filter(None, [split_ensemble_warning(self.statuses)]), *reasons]


def ensemble_summary(statuses: Iterable[ServerStatus]) -> str:
    """Return a summary such as ``3 voters, tolerates 1 failure; ensemble 5f0c…``, without the parts that no
    server reports. Return "" if the servers belong to different ensembles."""
    reported = list(statuses)
    ids = {status.ensemble for status in reported if status.ensemble}
    if len(ids) > 1:
        return ""
    voters = next((status.voters for status in reported if status.voters), None)
    spare = next((status.spare_voters for status in reported if status.spare_voters is not None), None)
    parts = [] if voters is None else [counted(voters, "voter")]
    if voters is not None and spare is not None:
        parts[0] += f", tolerates {counted(spare, 'failure')}"
    return "; ".join(parts + [f"ensemble {ensemble}" for ensemble in ids])


def split_ensemble_warning(servers: Mapping[str, ServerStatus]) -> str:
    """Return a warning if the servers do not all belong to one ensemble, and "" otherwise."""
    return " ".join(filter(None, [_standalone_warning(servers), _different_ids_warning(servers)]))


def _standalone_warning(servers: Mapping[str, ServerStatus]) -> str:
    standalone = [name for name, status in servers.items() if status.mode == "standalone"]
    responding = [name for name, status in servers.items() if status.mode != UNREACHABLE]
    if not standalone or len(responding) < 2:
        return ""
    predicate = "is a standalone server" if len(standalone) == 1 else "are standalone servers"
    return (
        f"WARNING: {', '.join(standalone)} {predicate}. A standalone server shares no data or locks with "
        "other servers. To form an ensemble, list all members in each zoo.cfg."
    )


def _different_ids_warning(servers: Mapping[str, ServerStatus]) -> str:
    ids: dict[str, list[str]] = {}
    for name, status in servers.items():
        if status.ensemble:
            ids.setdefault(status.ensemble, []).append(name)
    if len(ids) < 2:
        return ""
    parts = "; ".join(f"{ensemble} has {', '.join(names)}" for ensemble, names in ids.items())
    return f"WARNING: these servers form {len(ids)} separate ensembles, each with its own data: {parts}"


def ensemble_json(status: ServerStatus) -> dict[str, Any]:
    return {
        "reason": status.reason,
        "ensemble": status.ensemble,
        "voters": status.voters,
        "spare_voters": status.spare_voters,
    }


@dataclass(frozen=True)
class Row:
    """One server's line in the table. `widths` are the column widths."""

    sample: Sample
    rate: Rates
    widths: tuple[int, ...]

    def text(self) -> str:
        line = aligned(cells(self.sample, self.rate), self.widths)
        return f"{line}  {self.sample.status.reason}" if self.sample.status.reason else line

    def json(self) -> dict[str, Any]:
        status = self.sample.status
        minimum, average, maximum = status.latency or (None, None, None)
        return {
            "server": self.sample.server,
            "mode": status.mode,
            **long_json(zxid=status.zxid),
            "epoch": status.epoch,
            "received_per_s": None if self.rate.received is None else round(self.rate.received, 3),
            "sent_per_s": None if self.rate.sent is None else round(self.rate.sent, 3),
            "latency_ms": {"min": minimum, "avg": average, "max": maximum},
            "outstanding": status.outstanding,
            "connections": status.connections,
            "sessions": status.sessions,
            "znodes": status.znodes,
            "watches": status.watches,
            "uptime_ms": status.uptime_ms,
            "version": status.version and status.version.partition(",")[0],
            **ensemble_json(status),
        }


def aligned(row: Sequence[str], widths: Sequence[int]) -> str:
    padded = (
        text.ljust(width) if name in LEFT_ALIGNED else text.rjust(width)
        for name, text, width in zip(COLUMNS, row, widths, strict=True)
    )
    return "  ".join(padded).rstrip()
