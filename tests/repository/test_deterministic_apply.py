"""`Machine.apply` uses nothing that depends on the interpreter, the locale or the hash seed without a reason.

Members with different Pythons apply one log, and must reach the same state. This test searches the state
machine and every module that it imports, directly or not. It knows no types, so it misses `int(text)`.
`tests/robustness/same_state` compares the actual results of several Pythons.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

import pytest

from tests.repository.test_tidy import MODULES, Module

STABLE_IMPORTS = {
    *("__future__", "bisect", "collections.abc", "dataclasses", "enum", "functools", "hashlib", "io"),
    *("itertools", "re", "struct", "typing", "zlib"),
}
"""Any other import from outside coord needs a reason. Regular expressions have their own rule."""
UNICODE_ATTRIBUTES = {
    *("isalnum", "isalpha", "isdecimal", "isdigit", "isidentifier", "islower", "isnumeric", "isprintable"),
    *("isspace", "istitle", "isupper", "capitalize", "casefold", "lower", "swapcase", "title", "upper"),
    *("splitlines", "I", "IGNORECASE", "L", "LOCALE"),
}
"""The methods of `str` and the flags of `re` that use Python's Unicode tables or the locale."""
WHITESPACE_METHODS = {"split", "rsplit", "strip", "lstrip", "rstrip"}
"""Without an argument, these use Unicode's definition of whitespace."""
UNICODE_PATTERN = re.compile(r"\\[bBdDsSwW]|\(\?[a-z]*i[a-z]*[:)]")
"""A character class or an inline flag that makes a regular expression use the Unicode tables."""
VARYING_BUILTINS = {"hash", "id", "repr", "set", "frozenset"}
"""The order of a set's items depends on the hash seed, and `repr` escapes unknown characters."""

ASCII_FLAG = "the pattern is used with `re.ASCII`"
ASCII_ONLY = "it follows `isascii`"
CBOR = "the decoded values are equal in every allowed version, and no checksum covers their encoding"
INTEGERS = "the items are integers, whose order in a set does not affect the result"
LOOKUPS = "the set is only searched or counted"
MESSAGE = "the text is only for people"
SCHEMES = "the schemes are sorted for the fingerprint and the snapshot, and are otherwise only searched"

REASONS: dict[str, dict[tuple[str, str], str]] = {
    "coord.state.acl": {
        ("import", "ipaddress"): "test_address_blocks.py has the expected results for unusual addresses",
        ("import", "weakref"): "an ACL that has left a cache is computed again",
        ("AccessList", "repr"): MESSAGE,
        ("AccessList", "set"): INTEGERS,
        ("AccessLists", "set"): SCHEMES,
        ("_IPV4_BLOCK", "pattern"): ASCII_FLAG,
        ("_LEADING_ZEROS", "pattern"): "an address must be ASCII, except for its IPv6 zone, which is ignored",
        ("_OCTET", "pattern"): ASCII_FLAG,
        ("_OID", "pattern"): ASCII_FLAG,
        ("_parse_any_block", "isdigit"): ASCII_ONLY,
        ("is_distinguished_name", "IGNORECASE"): ASCII_FLAG,
        ("without_legacy_ids", "set"): LOOKUPS,
    },
    "coord.state.machine": {
        ("Machine", "set"): SCHEMES,
        ("STEPWISE_OPS", "set"): LOOKUPS,
        ("_set_options", "set"): SCHEMES,
    },
    "coord.state.selection": {("import", "sys"): "`sys.intern` returns an equal string"},
    "coord.state.sessions": {("Sessions", "set"): INTEGERS},
    "coord.state.snapshot_codec": {
        ("import", "cbor2"): CBOR,
        ("import", "logging"): MESSAGE,
        ("_load", "set"): SCHEMES,
        ("apply_last_changes", "set"): INTEGERS,
        ("read_header", "repr"): MESSAGE,
    },
    "coord.state.name_lists": {("_pack_piece", "set"): INTEGERS},
    "coord.state.writes": {
        ("_create_siblings", "isalnum"): (
            "it matters only above U+FFFF, and the receiving member refuses such names; "
            "the logs of 0.13.0 and older must keep their results"
        ),
    },
    "coord.wire.digest_ids": {("import", "base64"): "only decoders differ, and this module only encodes"},
    "coord.wire.fast_server": {("_CREATES", "set"): LOOKUPS},
    "coord.wire.log_entry": {
        ("import", "cbor2"): CBOR,
        ("Batch", "repr"): MESSAGE,
        ("requests_of", "set"): LOOKUPS,
    },
    "coord.wire.paths": {
        ("BUILT_IN", "set"): "the set is only searched or sorted",
        ("is_valid_name", "isprintable"): ASCII_ONLY,
        ("validation_error", "repr"): MESSAGE,
    },
    "coord.wire.quick_dataclass": {
        ("QuickDataclass", "repr"): MESSAGE,
        ("_compiled_init", "repr"): "the names of fields are ASCII",
    },
    "coord.wire.records": {
        ("MULTI_READ_OPS", "set"): LOOKUPS,
        ("MULTI_WRITE_OPS", "set"): LOOKUPS,
        ("Op", "lower"): "the names of opcodes are ASCII",
        ("Op", "title"): "the names of opcodes are ASCII",
        ("WRITES", "set"): LOOKUPS,
        ("operations_of", "set"): LOOKUPS,
    },
}
"""For each module, the reason why a use in a top-level definition cannot make two members' states differ."""


def modules_of_apply() -> list[Module]:
    by_name = {module.name: module for module in MODULES}
    reached = [by_name["coord.state.machine"]]
    for module in reached:  # The list grows during the loop.
        for name in module.imports():
            if name in by_name and by_name[name] not in reached:
                reached.append(by_name[name])
    return reached


def varying_imports(names: list[str]) -> list[str]:
    return [name for name in names if name not in STABLE_IMPORTS and name.partition(".")[0] != "coord"]


def varying_uses(node: ast.AST) -> list[str]:
    """Name whatever may differ between members in this node, without regard to its children."""
    match node:
        case ast.Import(names=aliases):
            return varying_imports([alias.name for alias in aliases])
        case ast.ImportFrom(module=str(name)):
            return varying_imports([name])
        case ast.Attribute(attr=name) if name in UNICODE_ATTRIBUTES:
            return [name]
        case ast.Call(func=ast.Attribute(attr=name), args=[] | [ast.Constant(value=None), *_]):
            return [name] if name in WHITESPACE_METHODS else []
        case ast.Name(id=name, ctx=ast.Load()) if name in VARYING_BUILTINS:
            return [name.removeprefix("frozen")]
        case ast.Set() | ast.SetComp() | ast.BinOp(left=ast.Call(func=ast.Attribute(attr="keys" | "items"))):
            return ["set"]
        case ast.FormattedValue(conversion=conversion) if conversion == ord("r"):
            return ["repr"]
        case ast.FormattedValue(format_spec=ast.JoinedStr(values=[*_, ast.Constant(value=str(spec))])):
            return ["locale"] if spec.endswith("n") else []
        case ast.Constant(value=str(text)) if UNICODE_PATTERN.search(text):
            return ["pattern"]
    return []


def name_of(statement: ast.stmt) -> str:
    match statement:
        case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
            return name
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
        case ast.Import() | ast.ImportFrom():
            return "import"
    return "module"


def uses_in(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """Yield each varying use, after the name of the top-level definition that contains it."""
    for statement in tree.body:
        for node in ast.walk(statement):
            for use in varying_uses(node):
                yield name_of(statement), use


def test_whatever_may_differ_between_members_has_a_reason() -> None:
    found = {(module.name, *use) for module in modules_of_apply() for use in uses_in(module.tree)}
    explained = {(name, *use) for name, reasons in REASONS.items() for use in reasons}
    assert sorted(found - explained) == [], "avoid these uses, or add their reasons to REASONS"
    assert sorted(explained - found) == [], "remove these unused entries from REASONS"


def test_the_search_follows_indirect_imports() -> None:
    names = {module.name for module in modules_of_apply()}
    assert {"coord.state.writes", "coord.wire.digest_ids", "coord.internal.patterns"} <= names


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("name.isalnum()", ["isalnum"]),
        ("map(str.lower, names)", ["lower"]),
        ("name.strip()", ["strip"]),
        ("name.split(None, 1)", ["split"]),
        ("name.split('/')", []),
        ("import unicodedata", ["unicodedata"]),
        ("from locale import strxfrm", ["locale"]),
        ("from zlib import crc32", []),
        ("sorted(names, key=hash)", ["hash"]),
        ("[*frozenset(names)]", ["set"]),
        ("[*{first, second}]", ["set"]),
        ("[*old.keys() - new]", ["set"]),
        ("f'{name!r}'", ["repr"]),
        ("f'{count:n}'", ["locale"]),
        ("f'{count:010d}'", []),
        (r"re.compile(r'\w+')", ["pattern"]),
        ("re.compile('(?i)cn')", ["pattern"]),
        (r"re.compile(rb'\w+')", []),
    ],
)
def test_the_search_finds_only_varying_uses(source: str, expected: list[str]) -> None:
    assert [use for _, use in uses_in(ast.parse(source))] == expected
