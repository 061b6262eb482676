"""Compares a running ZooKeeper's Java options for SASL with coord's settings.

Without the JAAS file, no client could log in after the takeover. Without the options that map Kerberos
principals, clients would get other names than those in the ACLs.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from coord.config import Config
from coord.config.deferred_keys import JAAS_FILE
from coord.config.files import read_text
from coord.config.properties import parse
from coord.config.zookeeper_keys import PREFIX
from coord.errors import ConfigError
from coord.operating.takeover.preflight import Problem
from coord.security.jaas import kerberos_login, parse_jaas
from coord.security.kerberos import RULES_KEY
from coord.security.sasl_settings import KerberosSettings

_SECTION_KEY: Final = "sasl.serverconfig"
_OPTION_FILES: Final = ("@", "-XX:VMOptionsFile=")


def sasl_problems(config: Config, process: int) -> Iterator[Problem]:
    """Yield the settings of ZooKeeper's process that `config` lacks, and those that cannot be compared."""
    try:
        arguments = _java_arguments(process)
    except (OSError, ValueError) as error:
        yield _cannot_tell(f"the options of process {process} cannot be read: {error}")
        return
    for argument in arguments:
        if argument.startswith(_OPTION_FILES):
            yield _cannot_tell(f"ZooKeeper has further options in {argument}")
    properties = _properties_in(arguments)
    if properties.get(JAAS_FILE):
        yield from _compare(config, process, properties)


def _compare(config: Config, process: int, properties: Mapping[str, str]) -> Iterator[Problem]:
    in_zoo_cfg = {line.key: line.value for line in parse(config.text)}
    section = in_zoo_cfg.get(_SECTION_KEY) or properties.get(PREFIX + _SECTION_KEY, "Server")
    kerberos = config.sasl.kerberos if config.sasl else None
    missing = {}
    try:
        file = _jaas_file(process, properties[JAAS_FILE])
        text = read_text(Path(f"/proc/{process}/root{file}"))
        modules = parse_jaas(text, str(file), properties).get(section)
        uses_kerberos = kerberos_login(modules or ()) is not None
    except (OSError, ConfigError) as error:
        yield _cannot_tell(f"ZooKeeper's JAAS file is unreadable: {error}")
        uses_kerberos = kerberos is not None
    else:
        if modules and (config.sasl is None or uses_kerberos != (kerberos is not None)):
            missing[JAAS_FILE] = str(file)
            if section != "Server":
                missing[_SECTION_KEY] = section
    if uses_kerberos:
        yield from _realm_problems(properties)
        for key, value in _different_mappings(properties, kerberos):
            if key in in_zoo_cfg:  # If ZooKeeper has read the same zoo.cfg, that line overrides its option.
                yield _cannot_tell(f"zoo.cfg contradicts ZooKeeper's option -D{PREFIX}{key}={value}")
            else:
                missing[key] = value
    if missing:
        yield _refusal(process, missing)


def _different_mappings(
    properties: Mapping[str, str], kerberos: KerberosSettings | None
) -> Iterator[tuple[str, str]]:
    """Yield the key and the value of each option that maps principals differently from `kerberos`."""
    ours = kerberos or KerberosSettings(principal="")
    switches = {
        "kerberos.removeHostFromPrincipal": ours.remove_host,
        "kerberos.removeRealmFromPrincipal": ours.remove_realm,
    }
    for key, is_on in switches.items():
        if properties.get(PREFIX + key) == "true" and not is_on:
            yield key, "true"
    rules = properties.get(PREFIX + RULES_KEY, "").split()
    if rules and "".join(rules) != "".join(ours.auth_to_local.split()):
        yield RULES_KEY, " ".join(rules)


def _realm_problems(properties: Mapping[str, str]) -> Iterator[Problem]:
    """The rule DEFAULT shortens only the principals of the default realm."""
    ours = os.environ.get("KRB5_CONFIG", "/etc/krb5.conf")
    theirs = properties.get("java.security.krb5.realm") or properties.get("java.security.krb5.conf", ours)
    if theirs != ours:
        yield _cannot_tell(
            f"ZooKeeper's options set its default realm ({theirs}), whereas coord reads it from {ours}, "
            "which the variable KRB5_CONFIG selects"
        )


def _refusal(process: int, missing: Mapping[str, str]) -> Problem:
    lines = " and ".join(f"`{key}={value}`".replace("\\", "\\\\") for key, value in missing.items())
    return Problem(
        f"ZooKeeper (process {process}) has SASL options that coord lacks, so clients would lose their "
        f"identities; add {lines} to zoo.cfg on every member. To drop SASL, do so before or after the "
        "takeover"
    )


def _cannot_tell(reason: str) -> Problem:
    return Problem(
        f"coord cannot tell whether SASL clients keep their identities: {reason}", is_certain=False
    )


# -- ZooKeeper's process -------------------------------------------------------------------------------


def _java_arguments(process: int) -> list[str]:
    """Return the command line and the options in the JVM's own variables. A later option takes precedence."""
    variables = _assignments(_strings_in(process, "environ"))
    return [
        *_split_options(variables.get("JAVA_TOOL_OPTIONS", "")),
        *_split_options(variables.get("JDK_JAVA_OPTIONS", "")),
        *_strings_in(process, "cmdline"),
        *_split_options(variables.get("_JAVA_OPTIONS", "")),
    ]


def _split_options(text: str) -> list[str]:
    """Split a variable as the JVM does, which knows quotes, but neither escapes nor comments."""
    lexer = shlex.shlex(text, posix=True)
    lexer.whitespace_split = True
    lexer.escape = ""
    lexer.commenters = ""
    return list(lexer)


def _strings_in(process: int, name: str) -> list[str]:
    return os.fsdecode(Path(f"/proc/{process}/{name}").read_bytes()).split("\0")


def _properties_in(arguments: Sequence[str]) -> dict[str, str]:
    return _assignments([argument[2:] for argument in arguments if argument.startswith("-D")])


def _assignments(texts: Sequence[str]) -> dict[str, str]:
    parts = (text.partition("=") for text in texts)
    return {name: value for name, _, value in parts}


def _jaas_file(process: int, value: str) -> Path:
    """Return the absolute path. Java also accepts a URL, and a leading "=", which excludes other files."""
    return Path(f"/proc/{process}/cwd").readlink() / value.removeprefix("=").removeprefix("file:")
