"""The values that a caller may pass instead of a valid argument. They are derived from the valid value."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from enum import Enum, IntEnum, auto
from functools import partial
from math import inf, nan
from pathlib import PurePosixPath
from uuid import UUID

from coord import ACL, Loss
from coord.recipes import Layout


class Kind(Enum):
    VALID = auto()
    """The value is correct, so the program must work."""
    SPELLING = auto()
    """The value has the wrong type or form, but its meaning is plain."""
    OTHER = auto()
    """The value means something else, or nothing."""


@dataclass(frozen=True)
class Variant:
    kind: Kind
    value: object
    meaning: object = None
    """The plain value that a valid variant or a spelling stands for."""


def variants_of(value: object) -> dict[str, Variant]:
    """Return new variants of a valid value, by name. Exactly one is valid, and its name is "valid"."""
    match value:
        case bool():
            return _flags(value)
        case float():
            return _durations(value)
        case int():
            return _integers(value)
        case bytes():
            return _data(value)
        case str() if value.startswith("/"):
            return _paths(value)
        case str():
            return _names(value)
        case list():
            return _collections(value)
        case Loss() | Layout():
            return _table(value, valid=value, spellings={"text": value.name.lower()}, others={})
        case _ if callable(value):
            return _functions(value)
        case _:
            return _table(value, valid=value, spellings={}, others={"text": "text"})


def _table(meaning, *, valid, spellings, others) -> dict[str, Variant]:
    return {
        "valid": Variant(Kind.VALID, valid, meaning),
        **{name: Variant(Kind.SPELLING, value, meaning) for name, value in spellings.items()},
        **{name: Variant(Kind.OTHER, value) for name, value in others.items()},
        "None": Variant(Kind.OTHER, None),
    }


def _enum_member(value):
    """Return a member that equals `value`, but that `str` and `format` turn into "Choice.ONE"."""
    return Enum("Choice", {"ONE": value}, type=type(value)).ONE


def _flags(flag: bool) -> dict[str, Variant]:
    return {
        "valid": Variant(Kind.VALID, not flag, not flag),
        "int": Variant(Kind.SPELLING, int(flag), flag),
        "true": Variant(Kind.SPELLING, "true", True),
        "false": Variant(Kind.SPELLING, "false", False),
        "None": Variant(Kind.OTHER, None),
    }


def _durations(seconds: float) -> dict[str, Variant]:
    return _table(
        seconds,
        valid=timedelta(seconds=seconds),
        spellings={"text": f"{seconds:g}", "Decimal": Decimal(seconds)},
        others={"0": 0, "-1": -1, "inf": inf, "nan": nan, "milliseconds": seconds * 1000},
    )


def _integers(number: int) -> dict[str, Variant]:
    return _table(
        number,
        valid=IntEnum("Choice", {"ONE": number}).ONE,
        spellings={
            "text": str(number),
            "float": float(number),
            "Decimal": Decimal(number),
            "enum": _enum_member(number),
        },
        others={"0": 0, "-1": -1, "inf": inf, "nan": nan, "True": True},
    )


def _data(data: bytes) -> dict[str, Variant]:
    return _table(
        data,
        valid=data.decode(),
        spellings={"mutable": bytearray(data)},
        others={"int": 7, "dict": {}, "UUID": UUID(int=7)},
    )


def _paths(path: str) -> dict[str, Variant]:
    spellings = {
        "Path": PurePosixPath(path),
        "bytes": path.encode(),
        "enum": _enum_member(path),
        "slash": f"{path}/",
        "relative": path.removeprefix("/"),
    }
    return _table(path, valid=path, spellings=spellings, others={})


def _names(name: str) -> dict[str, Variant]:
    return _table(
        name,
        valid=name,
        spellings={"bytes": name.encode(), "enum": _enum_member(name)},
        others={"empty": "", "int": 7, "UUID": UUID(int=7)},
    )


def _collections(items: list) -> dict[str, Variant]:
    spellings = {"iterator": iter(items), "set": set(items), "mutable": list(items)}
    others = {"empty": []}
    if len(items) == 1:
        spellings["item"] = items[0]
    if isinstance(items[0], int):
        spellings["texts"] = tuple(str(item) for item in items)
        spellings["text"] = ",".join(spellings["texts"])
    if isinstance(items[0], ACL):
        others["text"] = "world:anyone:cdrwa"
    return _table(items, valid=tuple(items), spellings=spellings, others=others)


def _functions(function) -> dict[str, Variant]:
    return _table(
        function,
        valid=partial(function),
        spellings={"lambda": lambda *arguments: function(*arguments)},
        others={"synchronous": lambda *arguments: None},
    )
