"""The export format: round trips, and the position that is reported for an invalid file."""

from __future__ import annotations

import gzip
import io
import json
from collections.abc import Callable
from typing import Any

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.tools.subtrees.export_format import FORMATS, Format, InvalidExport, Reader, Writer, Znode
from coord.wire.records import ACL, Id

OPEN = (ACL(31, Id("world", "anyone")),)
words = st.text("abcß日 .:,'\"\\", min_size=1, max_size=5)
names = words.filter(lambda name: name not in (".", ".."))
acls = st.lists(st.builds(ACL, st.integers(1, 31), st.builds(Id, words, words)), min_size=1, max_size=3).map(
    tuple
)


def export(znodes: list[Znode], form: Format = "json", root: str = "/a") -> bytes:
    writer = Writer(form, root)
    return writer.header() + b"".join(map(writer.znode, znodes)) + writer.end()


def read(content: bytes) -> list[Znode]:
    return list(Reader(io.BufferedReader(io.BytesIO(content))).znodes())


def damage(content: bytes) -> str:
    with pytest.raises(InvalidExport) as caught:
        read(content)
    return str(caught.value)


@pytest.mark.slow
@given(
    st.dictionaries(
        names, st.tuples(st.binary(), acls, st.integers(1, 99) | st.none(), st.booleans()), max_size=4
    )
)
def test_an_export_round_trips(
    children: dict[str, tuple[bytes, tuple[ACL, ...], int | None, bool]],
) -> None:
    znodes = [Znode("/a", b"", OPEN)]
    znodes += [
        Znode(f"/a/{name}", data, acl, ttl_ms, container and ttl_ms is None)
        for name, (data, acl, ttl_ms, container) in children.items()
    ]
    for form in FORMATS:
        assert read(export(znodes, form)) == znodes


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", " \n\n").encode(),
        lambda text: text.removesuffix("\n").encode(),
    ],
    ids=["byte order mark", "line ends", "blanks and empty lines", "no last line end"],
)
def test_an_export_that_an_editor_has_saved(saved: Callable[[str], bytes]) -> None:
    znodes = [Znode("/a", b"text", OPEN), Znode("/a/\u00e4", b"\xff", OPEN)]
    assert read(saved(export(znodes).decode())) == znodes


def test_utf_16_is_rejected_with_an_explanation() -> None:
    for encoding in ("utf-16", "utf-16-le", "utf-16-be"):
        assert damage(export([]).decode().encode(encoding)) == (
            "line 1: this is UTF-16 text; save the file as UTF-8"
        )


def test_json_has_one_readable_line_per_znode() -> None:
    lines = export([Znode("/a", b"text", OPEN), Znode("/a/b", b"\xff", OPEN, ttl_ms=5)]).splitlines()
    acl = [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]
    assert [json.loads(line) for line in lines] == [
        {"export": "coord", "version": 1, "path": "/a"},
        {"path": "/a", "data": "text", "acl": acl},
        {"path": "/a/b", "data_base64": "/w==", "acl": acl, "ttl_ms": 5},
        {"end": True, "znodes": 2},
    ]


TWO = [Znode("/a", b"x" * 40, OPEN), Znode("/a/b", b"y" * 40, OPEN)]


@pytest.mark.parametrize("form", FORMATS)
def test_a_file_truncated_at_any_offset_is_invalid(form: Format) -> None:
    whole = export(TWO, form)
    ends = whole.rstrip(b"\n")
    for at in range(len(ends)):
        assert damage(ends[:at])
    assert read(ends) == TWO


@given(st.binary(), st.data())
def test_garbage_raises_only_invalid_export(garbage: bytes, data: st.DataObject) -> None:
    for content in (garbage, *(_splice(export(TWO, form), garbage, data) for form in FORMATS)):
        try:
            read(content)
        except InvalidExport:
            pass


def _splice(content: bytes, garbage: bytes, data: st.DataObject) -> bytes:
    at = data.draw(st.integers(0, len(content)))
    return content[:at] + garbage + content[at + len(garbage) :]


def line(**fields: Any) -> bytes:
    acl = [{"scheme": "world", "id": "anyone", "perms": "r"}]
    return json.dumps({"path": "/a", "data": "", "acl": acl, **fields}).encode() + b"\n"


HEADER = b'{"export": "coord", "version": 1, "path": "/a"}\n'


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "line 1: the file is empty"),
        (b"{}\n", "line 1: expected the header of a coord export"),
        (b'{"export": "coord", "version": 2}\n', "line 1: unsupported format version 2, expected 1"),
        (b'{"export": "coord", "version": "1"}\n', "line 1: unsupported format version '1', expected 1"),
        (HEADER + line(), "after line 2: the file ends in the middle of the export"),
        (HEADER, "after the header: the file ends in the middle of the export"),
        (HEADER + line() + b'{"path": "/a/', "line 3: not JSON (the file ends there): "),
        (HEADER + b"\n\n" + line() + b"oops\n", "line 5: not JSON: "),
        (
            b'{\n  "export": "coord"\n}\n',
            "line 1: each record must be on its own line; reformat the file with `jq -c .`",
        ),
        (gzip.compress(HEADER, mtime=0), "the file is compressed with gzip: unpack it first"),
        (HEADER + b"[]\n", "line 2: expected a map"),
        (HEADER + line(path="b"), "line 2: b: invalid path: it must start with '/'"),
        (HEADER + line() + line(path="/a/.."), "line 3: /a/..: invalid path"),
        (HEADER + line() + line(path="/a/"), "line 3: /a/: invalid path"),
        (HEADER + line(path="/b"), "line 2: /b comes before its parent, or is not below /a"),
        (HEADER + line() + line(), "line 3: /a occurs twice"),
        (HEADER + line() + line(path="/a/b/c"), "line 3: /a/b/c comes before its parent"),
        (HEADER + line(data=5), "line 2: data is missing or not text"),
        (HEADER + line(data="\ud800"), "line 2: data: not text"),
        (HEADER + line(data_base64="?"), "line 2: data_base64: "),
        (HEADER + line(acl=[]), "line 2: the ACL is empty"),
        (HEADER + line(acl=[5]), "line 2: acl: expected maps"),
        (
            HEADER + line(acl=[{"scheme": "world", "id": "x", "perms": "rx"}]),
            "line 2: acl: unknown permission 'x'",
        ),
        (
            HEADER + line(acl=[{"scheme": "world", "id": "\ud800", "perms": "r"}]),
            "line 2: id: not text",
        ),
        (HEADER.replace(b"/a", b"\\ud800"), "line 1: path: not text"),
        (HEADER + line(path="/\ud800"), "line 2: path: not text"),
        (HEADER + line(ttl_ms=True), "line 2: ttl_ms is missing or not a number"),
        (HEADER + line(ttl_ms=0), "line 2: ttl_ms: no znode has a TTL of 0 ms"),
        (HEADER + line(ttl_ms=1 << 40), "line 2: ttl_ms: no znode has a TTL of 1099511627776 ms"),
        (
            HEADER + line(ttl_ms=5, container=True),
            "line 2: ttl_ms: no znode has a TTL of 5 ms and is a container",
        ),
        (
            HEADER + b'{"end": true, "znodes": 1}\n',
            "line 2: the end record counts 1 znodes, but the file contains 0",
        ),
        (HEADER + b'{"end": true, "znodes": 0}\n{}\n', "line 3: unexpected data after the end"),
        (b"host=db1\n", "line 1: expected the header of a coord export"),
        (cbor2.dumps({"export": "coord"}), "offset 0: unsupported format version None"),
        (cbor2.dumps({"export": "coord", "version": 1, "path": "/a"}) + b"\x1c", "offset 31: not CBOR: "),
        # cbor2 5 decodes a stray "break" code as a value, so the reason depends on its version.
        (cbor2.dumps({"export": "coord", "version": 1, "path": "/a"}) + b"\xff", "offset 31: "),
    ],
)
def test_damage_is_reported_with_line_or_offset(content: bytes, message: str) -> None:
    assert damage(content).startswith(message)
