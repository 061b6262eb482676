"""Reads the Java options with which containers configure ZooKeeper, such as ``-Dzookeeper.snapCount=1000``.

They stand in the variables SERVER_JVMFLAGS and JVMFLAGS, or in KAFKA_OPTS for the ZooKeeper that Kafka's
packages and images have. The later ones of `_READ` count more, and zoo.cfg counts most, as in ZooKeeper. But
of two values that protect, the stricter one counts.

`java.env` and `zookeeper-env.sh` are scripts, which only a shell can read rightly, and other variables are
for other programs: their options do not count. Who asks for protection there is told so, and the server does
not start.

Synopsis::

    for source, name, value in java_options(os.environ):
        ...  # "SERVER_JVMFLAGS", "zookeeper.snapCount", "1000"
    add_java_options(settings, "zoo.cfg", text, os.environ, notes)
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from coord.config.files import read_text
from coord.config.keys import KEYS, Notes, read_one
from coord.config.properties import Property, parse
from coord.config.protection import (
    NOT_IN_JAVA,
    PROTECTING,
    is_of_clients,
    is_stricter,
    lacks,
    meant,
    nearest,
    protection_of,
    strictest,
    swallowed,
    unfinished,
)
from coord.config.unread import JAAS_FILE, is_read_later
from coord.config.zookeeper_keys import OPEN, REFUSED, UNNEEDED
from coord.errors import ConfigError
from coord.saved_text import is_unfilled

_OPTION = re.compile(
    r"""(?:(?<![^\s"'=])[-\u2010-\u2015\u2212]+[Dd]\s*|-D(?=[\w.]+=))([\w.-]+)(?:=["']?([^\s"'\\]*))?"""
)
_WORD = re.compile(r"""(?<![^\s"'])(?:-+(?![Dd]))?(\w[\w.-]*)=([^\s"'\\-][^\s"'\\]*)""")
"""Java does not start with ``--D`` or ``-d``, a blank behind it, the dash of a web page, no ``-D`` at all, or
one that is glued to the option before it; here they must not leave a server open."""
_FILE = re.compile(r"""(?<![^\s"'=])(?:@|-XX:VMOptionsFile=)([^\s"']+)""")
_FOR_JAVA = re.compile(r"(JVM|JAVA|KAFKA|ZOO|ZK).*(FLAGS?|OPTS|OPTIONS)$")
"""What variables with Java options are called."""
_COMMENT = re.compile(r"(^|\s)#.*")
_OF_KAFKA: Final = "KAFKA_OPTS"
"""Kafka's brokers are clients, and have options in this variable, too."""
_READ: Final = (_OF_KAFKA, "SERVER_JVMFLAGS", "JVMFLAGS")
_OF_CLIENTS: Final = "CLIENT_JVMFLAGS"
_PREFIX: Final = "zookeeper."


class JavaOption(NamedTuple):
    source: str
    """the variable that has it"""
    name: str
    value: str


def java_options(environment: Mapping[str, str]) -> Iterator[JavaOption]:
    """Yield the options. ZooKeeper's scripts split these variables at blanks, so no value has one."""
    for variable in _READ:
        yield from _options_in(_whole(environment.get(variable, ""), variable), variable)


def _whole(text: str, variable: str) -> str:
    """Return the options in a variable, and in the files that it names. Raises `ConfigError` if some are
    missing."""
    if not _FOR_JAVA.search(variable):
        return text
    for word in text.split():
        if is_unfilled(word) and not word.startswith("-"):
            raise ConfigError(f"{variable}: {word} is an unexpanded placeholder; replace it with the options")
    return _with_files(text, variable)


def _with_files(text: str, source: str) -> str:
    """Replace each file with options by what is in it."""

    def options(named: re.Match[str]) -> str:
        try:
            return _without_comments(read_text(Path(named[1])))
        except ConfigError as error:
            raise ConfigError(f"{source}: {error}; pass the -D options directly") from None

    return _FILE.sub(options, text)


def _without_comments(text: str) -> str:
    return "\n".join(_COMMENT.sub("", line) for line in text.splitlines())


def _options_in(text: str, source: str) -> Iterator[JavaOption]:
    for name, value in (*_OPTION.findall(text), *_WORD.findall(text)):
        yield JavaOption(source, name, value)


def add_java_options(
    settings: dict[str, Any], file: Path, text: str, environment: Mapping[str, str], notes: Notes
) -> None:
    """Add the options that set a field of `Config`. `text` is that of zoo.cfg, in `file`. A bad one is only
    logged, since it was written for another program, unless it asks for protection: then this raises
    `ConfigError`."""
    lines = strictest(parse(text))
    found: dict[str, Any] = {}
    for option in java_options(environment):
        name = option.name.removeprefix(_PREFIX)
        if option.source == _OF_KAFKA and _is_of_clients(
            _OF_KAFKA, name, has_tls="secureClientPort" in lines
        ):
            continue
        _add_one(option, str(file), lines, settings, found, notes)
    settings |= found
    lines = with_dynamic(lines)
    for option in (*_options_elsewhere(environment), *_options_in_scripts(file.parent, notes)):
        text = f"{option.source}: -D{option.name}: coord does not read options from this variable; add"
        if key := _missing(option, lines):
            raise ConfigError(f"{text} {key}={option.value} to {file}")
        if option.name.startswith(f"{_PREFIX}authProvider"):
            notes.warning(f"{text} {JAAS_FILE}= to {file} if clients should authenticate with SASL")


def with_dynamic(lines: Mapping[str, Property]) -> dict[str, Property]:
    """Return the lines of zoo.cfg, and those of the `dynamicConfigFile` that it names. Raises
    `ConfigError`."""
    dynamic = lines.get("dynamicConfigFile")
    more = parse(read_text(Path(dynamic.value))) if dynamic else ()
    return strictest([*lines.values(), *more])


def check_without_file(environment: Mapping[str, str]) -> None:
    """Raise `ConfigError` if options ask for protection, and there is no zoo.cfg."""
    for option in (*java_options(environment), *_options_elsewhere(environment)):
        if _missing(option, {}):
            raise ConfigError(f"{option.source}: -D{option.name}: has no effect without a zoo.cfg")


def missing_in(text: str, command_line: str, environment: Mapping[str, str]) -> str:
    """Return the line that a zoo.cfg with this text lacks, since the options on the command line of a running
    ZooKeeper protect it; "" if none is missing. Raises `ConfigError`."""
    options = (Property(0, one.name.removeprefix(_PREFIX), one.value) for one in java_options(environment))
    lines = with_dynamic(strictest([*parse(text), *options]))
    missing = ((_missing(option, lines), option.value) for option in _options_in(command_line, _READ[0]))
    return next((f"{key}={value}" for key, value in missing if key), "")


def _missing(option: JavaOption, lines: Mapping[str, Property]) -> str:
    """Return the key of an option that does not count, but asks for protection that zoo.cfg does not have."""
    key = option.name.removeprefix(_PREFIX)
    if key != option.name and not _is_known(key):
        key = meant(key, option.value, {*KEYS, *UNNEEDED}) or unfinished(key, option.value)
    is_for_clients = _is_of_clients(option.source, key, has_tls="secureClientPort" in lines)
    return key if lacks(lines, key, option.value) and not is_for_clients else ""


def _is_of_clients(source: str, name: str, *, has_tls: bool) -> bool:
    """Whether the option says how clients that run in Java connect, and nothing about the server."""
    if source in _READ and source != _OF_KAFKA:
        return False
    if source == _OF_CLIENTS:
        return is_of_clients(name) or name == "fips-mode"
    return is_of_clients(name) and not has_tls


def _add_one(
    option: JavaOption,
    file: str,
    lines: dict[str, Property],
    settings: Mapping[str, Any],
    found: dict[str, Any],
    notes: Notes,
) -> None:
    """Add to `found` what an option sets, and to `lines` that it does."""
    source, java, value = option
    name = _KEY_BY_OPTION.get(java, java.removeprefix(_PREFIX))
    where = f"{source}: -D{java}"
    if name == "skipACL" and protection_of(name, value) < 0:
        notes.warning(f"{where}: ignored; ACL checks can be disabled only in zoo.cfg")
        return
    _refuse_mistakes(option, name, where, lines)
    is_key = java in _KEY_BY_OPTION
    if not is_key and not (is_read_later(name) and (java != name or name == JAAS_FILE)):
        if java != name and (name in REFUSED or name in OPEN):
            read_one(Property(0, name, value), where, {}, notes)
        return
    earlier = lines.get(name)
    if earlier and is_stricter(name, value, earlier.value):
        place = f"{file}:{earlier.line}" if earlier.line else "another option"
        notes.warning(f"{place}: {name} contradicts {where}, which is stricter and takes precedence")
    elif earlier and (earlier.line or is_stricter(name, earlier.value, value)):
        if is_stricter(name, earlier.value, value):
            place = f"{file}:{earlier.line}: {name}" if earlier.line else "another option"
            notes.warning(f"{where}: contradicts {place}, which is stricter and takes precedence")
        return
    elif is_key and KEYS[name].field in settings:  # the dynamic file, or the own server line
        return
    try:
        read_one(Property(0, name, value), where, found, notes)
    except ConfigError as error:
        if protection_of(name, value) > 0:
            raise
        notes.warning(f"{error}; the option is ignored")
        return
    lines[name] = Property(0, name, value)
    if is_key:
        notes.info(f"{where}: sets {name}")


def _refuse_mistakes(option: JavaOption, name: str, where: str, lines: Mapping[str, Property]) -> None:
    """Raise `ConfigError` if an option without effect was to protect something."""
    if "=" in option.value and (lost := swallowed(option.value)):
        raise ConfigError(
            f"{where}: its value contains another setting, {lost}; separate options with spaces"
        )
    first, _, rest = option.name.partition(".")
    if f"{first}." != _PREFIX and nearest(first, [_PREFIX]) and _is_meant(rest, option.value):
        raise ConfigError(f"{where}: has no effect; the option must start with {_PREFIX}")
    contradicts = name in lines and is_stricter(name, option.value, lines[name].value)
    if protection_of(name, option.value) > 0 or contradicts:
        if name in NOT_IN_JAVA:
            raise ConfigError(f"{where}: is not a Java option; add {name}={option.value} to zoo.cfg")
        if option.name == name:
            raise ConfigError(f"{where}: has no effect; use -D{_PREFIX}{name}")
    elif option.name.startswith(_PREFIX) and not _is_known(name):
        near = meant(name, option.value, {*KEYS, *UNNEEDED})
        whole = unfinished(name, option.value)
        if near or lacks(lines, whole, option.value):
            raise ConfigError(f"{where}: unknown ZooKeeper option; did you mean {_PREFIX}{near or whole}?")


def _is_meant(name: str, value: str) -> bool:
    return protection_of(name, value) > 0 or bool(meant(name, value, {*KEYS, *UNNEEDED}))


def _is_known(name: str) -> bool:
    return any(name in names for names in (KEYS, PROTECTING, UNNEEDED, REFUSED, OPEN))


_KEY_BY_OPTION: Final = {key.java: name for name, key in KEYS.items() if key.java}
_OTHERS: Final = {*PROTECTING, *_KEY_BY_OPTION, JAAS_FILE}
"""What an option of ZooKeeper's may be called that does not begin with `zookeeper.`."""


def _options_elsewhere(environment: Mapping[str, str]) -> Iterator[JavaOption]:
    """Yield the options in variables that are not read, or are named like a key themselves."""
    for variable, text in environment.items():
        if variable.removeprefix(_PREFIX) in PROTECTING:
            yield JavaOption(variable, variable, text)
        if variable in _READ:
            continue
        options = _whole(text, variable)
        if _PREFIX in options or variable == _OF_CLIENTS:
            yield from _options_in(options, variable)


def _options_in_scripts(folder: Path, notes: Notes) -> Iterator[JavaOption]:
    """Yield the options in the scripts beside zoo.cfg that may set options of ZooKeeper, but for comments."""
    for file in (folder / "zookeeper-env.sh", folder / "java.env", folder / "environment"):
        try:
            text = file.read_text(encoding="utf-8", errors="replace")
        except OSError:  # it is not there, or none of our business
            continue
        options = [*_options_in(_with_files(_without_comments(text), str(file)), str(file))]
        if any(
            one.name.startswith(_PREFIX) or one.name in _OTHERS for one in (*_options_in(text, ""), *options)
        ):
            notes.warning(f"{file}: Java options are read from SERVER_JVMFLAGS only, not from files")
            yield from options
