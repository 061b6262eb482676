"""The file format of `coord export`: a header, a record for each znode, and an end record with the count.

`Writer` encodes the format, and `Reader` decodes and validates it. Sans-I/O.

Each record is a map: a line of JSON, or an item of a CBOR sequence (RFC 8742)::

    {"export": "coord", "version": 1, "path": "/app"}
    {"path": "/app", "data": "text", "acl": [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]}
    {"path": "/app/x", "data_base64": "//4=", "acl": [...], "ttl_ms": 60000}
    {"end": true, "znodes": 2}

In CBOR, ``"data"`` is a byte string. A znode can also have ``"container": true`` or ``"ephemeral": true``. If
its name ends in ten digits, the optional ``"sequential"`` says whether they are a sequence number.

Parents come before their children. An export without an end record is incomplete.
"""

from __future__ import annotations

import base64
import binascii
import json
from codecs import BOM_UTF8
from collections.abc import Iterator
from dataclasses import dataclass
from typing import IO, Any, Final, Literal

import cbor2

from coord.client.protocol.requests import check_path
from coord.errors import BadArguments
from coord.internal.user_files.text_files import SAVE_AS_UTF_8, compression_format, is_utf_16
from coord.limits import TTL_MS_MAX
from coord.tools.results import acl_json, data_json
from coord.wire.paths import parent_of
from coord.wire.records import ACL, PERMISSION_LETTERS, Id

Format = Literal["json", "cbor"]
FORMATS: Final[tuple[Format, ...]] = ("json", "cbor")
VERSION: Final = 1
LINE_BYTES_MAX: Final = 128 * 1024 * 1024
"""The longest line that is read. No znode needs more."""
CBOR_MAP: Final = 5
"""The major type of a CBOR map, which is in the first three bits of its encoding."""
_NO_HEADER: Final = "{}: expected the header of a coord export"
_PRETTY_PRINTED: Final = "each record must be on its own line; reformat the file with `jq -c .`"


class InvalidExport(ValueError):
    """The file is not a valid and complete export. The message gives the line or offset."""


@dataclass(frozen=True)
class Znode:
    """An exported znode, with its original path. `ttl_ms` and `container` are set if they are known."""

    path: str
    data: bytes
    acl: tuple[ACL, ...]
    ttl_ms: int | None = None
    container: bool = False
    ephemeral: bool = False
    sequential: bool | None = None

    @property
    def size(self) -> int:
        """The approximate size of the request that creates the znode."""
        return len(self.path) + len(self.data) + 64 * len(self.acl) + 32

    def flags(self) -> dict[str, Any]:
        fields = {"ttl_ms": self.ttl_ms, "container": self.container, "ephemeral": self.ephemeral}
        flags = {name: value for name, value in fields.items() if value}
        return flags if self.sequential is None else {**flags, "sequential": self.sequential}

    def json(self) -> dict[str, Any]:
        return {"path": self.path, **data_json(self.data), "acl": acl_json(self.acl), **self.flags()}

    def cbor(self) -> dict[str, Any]:
        return {"path": self.path, "data": self.data, "acl": acl_json(self.acl), **self.flags()}


class Writer:
    """Encodes an export record by record, and counts the znodes."""

    def __init__(self, form: Format, root: str) -> None:
        self._form = form
        self._root = root
        self.znodes = 0

    def header(self) -> bytes:
        return self._record({"export": "coord", "version": VERSION, "path": self._root})

    def znode(self, znode: Znode) -> bytes:
        self.znodes += 1
        return self._record(znode.json() if self._form == "json" else znode.cbor())

    def end(self) -> bytes:
        return self._record({"end": True, "znodes": self.znodes})

    def _record(self, record: dict[str, Any]) -> bytes:
        if self._form == "cbor":
            return cbor2.dumps(record)
        return json.dumps(record, ensure_ascii=False).encode() + b"\n"


class Reader:
    """Reads an export in either encoding from the current position of a binary file. `root` is the exported
    path. Raises `InvalidExport`."""

    def __init__(self, file: IO[bytes]) -> None:
        prefix = file.read(len(BOM_UTF8))
        if prefix != BOM_UTF8:
            file.seek(-len(prefix), 1)
        if not prefix:
            raise InvalidExport("line 1: the file is empty")
        if is_utf_16(prefix):
            raise InvalidExport(f"line 1: {SAVE_AS_UTF_8}")
        if compression := compression_format(prefix):
            raise InvalidExport(f"the file is compressed with {compression}: unpack it first")
        is_json = prefix == BOM_UTF8 or prefix[:1] in b"{ \t\r\n["
        if not is_json and prefix[0] >> 5 != CBOR_MAP:
            raise InvalidExport(_NO_HEADER.format("line 1"))
        self._records = _json_records(file) if is_json else _cbor_records(file)
        location, record = next(self._records, ("line 1", None))
        if not isinstance(record, dict) or record.get("export") != "coord":
            raise InvalidExport(_NO_HEADER.format(location))
        if record.get("version") != VERSION:
            raise InvalidExport(
                f"{location}: unsupported format version {record.get('version')!r}, expected {VERSION}"
            )
        self.root = _field(location, record, "path", str)

    def znodes(self) -> Iterator[Znode]:
        """Validate and yield the znodes in file order, and then validate the end record."""
        seen: set[str] = set()
        location = ""
        for location, record in self._records:
            if not isinstance(record, dict):
                raise InvalidExport(f"{location}: expected a map")
            if "end" in record:
                self._check_end(location, record, len(seen))
                return
            znode = _znode(location, record)
            self._check_order(location, znode.path, seen)
            seen.add(znode.path)
            yield znode
        raise InvalidExport(f"after {location or 'the header'}: the file ends in the middle of the export")

    def _check_order(self, location: str, path: str, seen: set[str]) -> None:
        if path in seen:
            raise InvalidExport(f"{location}: {path} occurs twice")
        parent = parent_of(path)
        if path != self.root and parent not in seen:
            raise InvalidExport(f"{location}: {path} comes before its parent, or is not below {self.root}")

    def _check_end(self, location: str, record: dict[str, Any], count: int) -> None:
        if record.get("znodes") != count:
            raise InvalidExport(
                f"{location}: the end record counts {record.get('znodes')} znodes, "
                f"but the file contains {count}"
            )
        after = next(self._records, None)
        if after is not None:
            raise InvalidExport(f"{after[0]}: unexpected data after the end of the export")


def _json_records(file: IO[bytes]) -> Iterator[tuple[str, Any]]:
    number = 0
    while line := file.readline(LINE_BYTES_MAX):
        number += 1
        location = f"line {number}"
        if line.isspace():
            continue
        try:
            yield location, json.loads(line)
        except (ValueError, RecursionError) as error:
            if line.strip() in (b"{", b"["):
                raise InvalidExport(f"{location}: {_PRETTY_PRINTED}") from None
            torn = "" if line.endswith(b"\n") else " (the file ends there)"
            reason = (
                f"{error.msg}, column {error.colno}" if isinstance(error, json.JSONDecodeError) else error
            )
            raise InvalidExport(f"{location}: not JSON{torn}: {reason}") from None


def _cbor_records(file: IO[bytes]) -> Iterator[tuple[str, Any]]:
    while True:
        location = f"offset {file.tell()}"
        if not file.peek(1):  # type: ignore[attr-defined]  # a BufferedReader has it
            return
        try:
            yield location, cbor2.load(file)
        except (cbor2.CBORDecodeError, ValueError, OverflowError, MemoryError, RecursionError) as error:
            raise InvalidExport(f"{location}: not CBOR: {error}") from None


def _znode(location: str, record: dict[str, Any]) -> Znode:
    path = _field(location, record, "path", str)
    try:
        check_path(path, "")
    except BadArguments as error:
        raise InvalidExport(f"{location}: {error}") from None
    ttl_ms = _field(location, record, "ttl_ms", int) if "ttl_ms" in record else None
    container, ephemeral = (
        _field(location, record, name, bool) if name in record else False
        for name in ("container", "ephemeral")
    )
    if ttl_ms is not None and (container or not 0 < ttl_ms <= TTL_MS_MAX):
        raise InvalidExport(
            f"{location}: ttl_ms: no znode has a TTL of {ttl_ms} ms{' and is a container' * container}"
        )
    sequential = _field(location, record, "sequential", bool) if "sequential" in record else None
    return Znode(
        path, _data(location, record), _acl(location, record), ttl_ms, container, ephemeral, sequential
    )


def _data(location: str, record: dict[str, Any]) -> bytes:
    if "data_base64" in record:
        try:
            return base64.b64decode(_field(location, record, "data_base64", str), validate=True)
        except (binascii.Error, ValueError) as error:
            raise InvalidExport(f"{location}: data_base64: {error}") from None
    data = record.get("data")
    return data if isinstance(data, bytes) else bytes(_field(location, record, "data", str).encode())


def _acl(location: str, record: dict[str, Any]) -> tuple[ACL, ...]:
    entries = _field(location, record, "acl", list)
    if not entries:
        raise InvalidExport(f"{location}: the ACL is empty")
    return tuple(_entry(location, entry) for entry in entries)


def _entry(location: str, entry: Any) -> ACL:
    if not isinstance(entry, dict):
        raise InvalidExport(f"{location}: acl: expected maps of scheme, id and perms")
    letters = _field(location, entry, "perms", str)
    if unknown := set(letters) - set(PERMISSION_LETTERS):
        raise InvalidExport(f"{location}: acl: unknown permission {min(unknown)!r}")
    perms = sum(PERMISSION_LETTERS[letter] for letter in set(letters))
    return ACL(perms, Id(_field(location, entry, "scheme", str), _field(location, entry, "id", str)))


def _field(location: str, record: dict[str, Any], name: str, kind: type) -> Any:
    value = record.get(name)
    if type(value) is not kind:
        expected = {str: "text", int: "a number", bool: "true or false", list: "a list"}[kind]
        raise InvalidExport(f"{location}: {name} is missing or not {expected}")
    if isinstance(value, str):
        try:
            value.encode()
        except UnicodeEncodeError as error:
            raise InvalidExport(f"{location}: {name}: not text: {error.reason}") from None
    return value
