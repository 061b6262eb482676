"""The API index lists what users need, and nothing that is marked as internal.

`test_docs` checks that the page is current.
"""

from __future__ import annotations

import inspect
import re
from importlib import import_module

import pytest

import coord
import recipes
from coord.internal.api.proxy_markers import internal_members_of
from tests.repository.docs.documents import ROOT

TEXT = (ROOT / "docs/reference/api_index.md").read_text(encoding="utf-8")
NAMES, _, HIERARCHY = TEXT.partition("\n## Exception hierarchy\n")
CLASSES = {
    name: value
    for module in (coord, recipes)
    for name in module.__all__
    if inspect.isclass(value := getattr(module, name))
}


def members_of(name: str) -> set[str]:
    """Return the members that the page lists under a class."""
    (items,) = re.findall(rf"^- \*\*`{name}\b.*\n((?:  - .*\n)*)", NAMES, re.MULTILINE)
    titles = "".join(item.partition("`: ")[0] for item in items.splitlines())
    return set(re.findall(r"(?:- |`, |It stores )`(?:async )?(\w+)", titles))


@pytest.mark.parametrize("module", ["coord", "recipes", "coord.blocking", "coord.aio", "coord.testing"])
def test_it_has_every_public_name(module: str) -> None:
    listed = set(re.findall(r"^- \*\*`(?:async )?(\w+)", NAMES, re.MULTILINE))
    assert set(import_module(module).__all__) - listed == set()


def test_every_name_has_a_sentence() -> None:
    items = re.findall(r"^ *- .*", NAMES, re.MULTILINE)
    assert [item for item in items if not re.search(r"`(\*\*)?: \S|Its members are|It stores `", item)] == []


@pytest.mark.parametrize(
    "attribute",
    [
        *("Grant.token", "LiveSession.state", "ReadWriteLock.read", "ReadWriteLock.write"),
        *("LiveConfig.error", "CoordError.detail", "Stat.version", "Lock.path"),
    ],
)
def test_it_has_instance_attributes(attribute: str) -> None:
    owner, _, name = attribute.partition(".")
    assert name in members_of(owner)


@pytest.mark.slow
def test_it_omits_internal_members() -> None:
    assert "end" in internal_members_of(recipes.Grant)
    listed = {name: members_of(name) & internal_members_of(cls) for name, cls in CLASSES.items()}
    assert {name: members for name, members in listed.items() if members} == {}


def test_no_signature_has_a_private_parameter() -> None:
    assert re.findall(r"^- \*\*`\w+\(.*\b_\w+=.*", NAMES, re.MULTILINE) == []


def test_an_inherited_member_is_only_under_its_base_class() -> None:
    assert "get" in members_of("Client") - members_of("LazyClient")
    assert "acquire" in members_of("Lock")  # its base class has no entry


def test_it_has_the_additions_for_threads() -> None:
    for pattern in (r"`Lock\.release\(", r"`Lock\.acquire\(.*on_lost="):
        assert re.search(pattern, NAMES)


def test_the_hierarchy_has_every_exception_below_its_base_class() -> None:
    items = re.findall(r"^( *)- `(\w+)`", HIERARCHY, re.MULTILINE)
    errors = [name for name, cls in CLASSES.items() if issubclass(cls, BaseException)]
    assert sorted(name for _, name in items) == sorted(errors)

    ancestors: list[type] = []
    for indent, name in items:
        del ancestors[len(indent) // 2 :]
        assert ancestors[::-1] == [base for base in CLASSES[name].__mro__[1:] if base in CLASSES.values()]
        ancestors.append(CLASSES[name])
