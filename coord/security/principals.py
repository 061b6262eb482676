"""Names Kerberos principals as ACLs do, by the rules of ZooKeeper's `security.auth_to_local`.

Sans-I/O.

A principal is ``bob@REALM`` or ``bob/host@REALM``. The first rule that applies shortens it, such as to
``bob``; then host and realm are added again, unless `kerberos.removeHostFromPrincipal` and
`kerberos.removeRealmFromPrincipal` say otherwise. The rules are those of Hadoop, separated by blanks::

    RULE:[1:$1@$0](.*@OTHER)s/@.*//   a principal of 1 component, made into $1@$0, if that matches, edited
    DEFAULT                           one of the default realm: its first component

Synopsis::

    names = PrincipalNames("DEFAULT", "REALM", remove_realm=True)
    names.name_of("bob@REALM")  # "bob"
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final, NamedTuple

from coord.errors import ConfigError

_PRINCIPAL = re.compile(r"([^/@\\]+)(?:/([^/@\\]*))?@([^/@\\]+)")
_RULE = re.compile(
    r"""\s* (?: (?P<default> DEFAULT ) |
        RULE: \[ (?P<count> [0-9]{1,3} ) : (?P<format> [^\]]* ) \]
        (?: \( (?P<match> [^)]* ) \) )?
        (?: s/ (?P<old> [^/]* ) / (?P<new> [^/]* ) / (?P<all> g )? )? )""",
    re.VERBOSE,
)
_PARAMETER = re.compile(r"\$([0-9]{0,3})")
KEY: Final = "security.auth_to_local"


class Principal(NamedTuple):
    name: str
    host: str | None
    realm: str

    @classmethod
    def parse(cls, text: str) -> Principal:
        """Split a principal. Raises `ValueError` if an ACL cannot name it: it has more than two components,
        or escaped characters."""
        match = _PRINCIPAL.fullmatch(text)
        if match is None:
            raise ValueError(f"{text!a} is not of the form name@REALM or name/host@REALM")
        return cls(match[1], match[2], match[3])


@dataclass(frozen=True)
class _Rule:
    """`components` is how many the principal must have, without the realm; 0: the rule is DEFAULT."""

    components: int = 0
    format: str = ""
    match: re.Pattern[str] | None = None
    old: re.Pattern[str] | None = None
    new: str = ""
    everywhere: bool = False

    def apply(self, principal: Principal, default_realm: str) -> str | None:
        """Return the short name, or None if the rule is for other principals."""
        if not self.components:
            return principal.name if principal.realm == default_realm else None
        parts = (principal.realm, principal.name, *([] if principal.host is None else [principal.host]))
        if len(parts) - 1 != self.components:
            return None
        text = _PARAMETER.sub(lambda parameter: parts[int(parameter[1])], self.format)
        if self.match is not None and not self.match.fullmatch(text):
            return None
        return text if self.old is None else self.old.sub(self.new, text, count=0 if self.everywhere else 1)


class PrincipalNames:
    """Turns principals into names for ACLs. Raises `ConfigError` if the rules are wrong."""

    def __init__(
        self, rules: str, default_realm: str, *, remove_host: bool = False, remove_realm: bool = False
    ) -> None:
        self._rules = _parse(rules)
        self._default_realm = default_realm
        self._remove_host = remove_host
        self._remove_realm = remove_realm

    def name_of(self, text: str) -> str:
        """Return the name of a principal that has authenticated. Raises `ValueError` if it can have none.

        A principal to which no rule applies keeps its full name, so that it is not mistaken for the user of
        the same name in another realm."""
        principal = Principal.parse(text)
        short = next(
            (
                name
                for rule in self._rules
                if (name := rule.apply(principal, self._default_realm)) is not None
            ),
            None,
        )
        if not short or "/" in short or "@" in short:
            return text
        host = "" if self._remove_host or principal.host is None else f"/{principal.host}"
        return short + host + ("" if self._remove_realm else f"@{principal.realm}")


def _parse(text: str) -> list[_Rule]:
    rules, rest = [], text.strip()
    while rest:
        match = _RULE.match(rest)
        if match is None:
            raise ConfigError(
                f"{KEY}: expected DEFAULT or RULE:[1:$1@$0](match)s/old/new/g, got {rest[:80]!r}"
            )
        rules.append(_Rule() if match["default"] else _rule(match))
        rest = rest[match.end() :].lstrip()
    return rules


def _rule(match: re.Match[str]) -> _Rule:
    text, count = match[0].strip(), int(match["count"])
    numbers = _PARAMETER.findall(match["format"])
    if count < 1:
        raise ConfigError(f"{KEY}: {text!r}: expected a number of components above 0")
    if any(not number or int(number) > count for number in numbers):
        raise ConfigError(f"{KEY}: {text!r}: expected $0 to ${count} in {match['format']!r}")
    try:
        only = None if match["match"] is None else re.compile(match["match"])
        old = None if match["old"] is None else re.compile(match["old"])
        new = _replacement(match["new"] or "")
        if old is not None:
            old.sub(new, "")  # raises if it refers to a group that does not exist
    except (re.error, IndexError, OverflowError, RecursionError) as error:
        raise ConfigError(f"{KEY}: {text!r}: not a regular expression: {error}") from None
    return _Rule(count, match["format"], only, old, new, bool(match["all"]))


def _replacement(java: str) -> str:
    """Java refers to groups by ``$1``, Python by ``\\1``."""
    return _PARAMETER.sub(r"\\g<\1>", java.replace("\\", r"\\"))
