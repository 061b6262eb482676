"""Validates the arguments of the client's methods, and converts them to request records.

Callers use paths relative to the chroot, and `Chroot` translates between those and the server's paths.
Sans-I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from coord.errors import BadArguments
from coord.internal.api.values import Duration, check_flag, checked_seconds, optional_seconds
from coord.limits import TTL_MS_MAX
from coord.wire.paths import has_supplementary_character, is_valid, is_within, validation_error
from coord.wire.records import (
    ACL,
    ANYONE,
    CreateMode,
    CreateRequest,
    CreateTTLRequest,
    Id,
    Op,
    Perms,
    ReconfigRequest,
)

OPEN_ACL: Final = (ACL(Perms.ALL, ANYONE),)
"""Everyone has all permissions."""
CREATOR_ACL: Final = (ACL(Perms.ALL, Id("auth", "")),)
"""The creator, identified by any of its credentials (see `Client.add_auth`), alone has all permissions."""
READ_ACL: Final = (ACL(Perms.READ, ANYONE),)
"""Everyone may read, nobody may write."""


_INT_BOUND: Final = 2**31  # versions and permissions are signed 32-bit integers
_LONG_BOUND: Final = 2**63  # zxids are signed 64-bit integers


def check_path(path: str, operation: str, *, sequential: bool = False) -> None:
    """Raise `BadArguments` if the path is not valid. With `sequential`, it may end in a slash."""
    try:
        checked = path + "0" if sequential else path  # the server appends a number
        is_accepted = is_valid(checked)
    except TypeError:
        raise TypeError(f"{operation}: path must be a string, got {path!r}: pass one such as '/a'") from None
    if not is_accepted:
        raise BadArguments(f"invalid path: {validation_error(checked)}", path=path, operation=operation)


def check_listed_paths(chroot: str, paths: Iterable[str], operation: str) -> None:
    """Raise `BadArguments` with the remedy if the server has listed a znode that no request can name.
    A caller's own argument belongs to `check_path`, because that znode need not exist."""
    for path in paths:
        if has_supplementary_character(path):
            raise BadArguments(
                f"the znode {chroot}{path} has an invalid path: {validation_error(path)}; coord 0.13.0 and "
                "older accepted such names in a transaction. Delete the znode with kazoo, as "
                '"Znodes with invalid paths" in docs/reference/server_storage.md explains',
                path=path,
                operation=operation,
            )


class Chroot:
    """The znode to which a client's paths are relative. "" and "/" mean that there is no chroot."""

    __slots__ = ("path",)

    def __init__(self, path: str = "") -> None:
        """Raises `BadArguments` if `path` is not valid."""
        self.path = "" if path in ("", "/") else path
        if self.path:
            check_path(self.path, "chroot")

    def __reduce__(self) -> tuple[type[Chroot], tuple[str]]:
        """Pickle's protocols 0 and 1 do not support slots."""
        return Chroot, (self.path,)

    def to_server_path(self, path: str) -> str:
        if not self.path:
            return path
        return self.path if path == "/" else self.path + path

    def to_client_path(self, path: str) -> str:
        """Remove the chroot. A path outside of the chroot is returned unchanged."""
        if not self.path or not is_within(path, self.path):
            return path
        return path[len(self.path) :] or "/"


class CreateOptions(NamedTuple):
    """The options of a create. `acl` None means the client's default ACL."""

    acl: Sequence[ACL] | None = None
    ephemeral: bool = False
    sequential: bool = False
    container: bool = False
    ttl: Duration | None = None


def checked_server_path(chroot: Chroot, path: str, operation: str) -> str:
    check_path(path, operation)
    return chroot.to_server_path(path)


def check_version(version: int, path: str, operation: str) -> None:
    if not -_INT_BOUND <= version < _INT_BOUND:
        raise BadArguments(
            f"version must be a signed 32-bit integer, got {version!r}", path=path, operation=operation
        )


def as_bytes(data: object, path: str, operation: str) -> bytes:
    """Convert text (to UTF-8) or a bytes-like object. Raises `TypeError` for anything else. Callers skip this
    call if they have `bytes` already, which saves time."""
    if isinstance(data, str):
        return data.encode()
    try:
        return memoryview(data).tobytes()  # type: ignore[arg-type]  # the call is the type check
    except TypeError:
        raise TypeError(f"{operation} {path}: data must be bytes or str, not {type(data).__name__}") from None


def check_acl(acl: Sequence[ACL], path: str, operation: str) -> None:
    """Raise `BadArguments` if permissions are out of range. The server validates ACL ids."""
    for entry in acl:
        if not -_INT_BOUND <= entry.perms < _INT_BOUND:
            why = f"ACL permissions must be a signed 32-bit integer, got {entry.perms!r}"
            raise BadArguments(why, path=path, operation=operation)


def checked_default_acl(acl: Iterable[ACL] | None) -> tuple[ACL, ...] | None:
    """Return the entries of the option `default_acl`. Raises `TypeError` and `BadArguments`."""
    if acl is None:
        return None
    entries = (acl,) if isinstance(acl, str) else tuple(acl)
    for entry in entries:
        if not isinstance(entry, ACL):
            raise TypeError(
                f"default_acl must be a list of coord.ACL, such as coord.CREATOR_ACL, but it has an entry of "
                f"type {type(entry).__name__}"
            )
    if not entries:
        raise BadArguments("default_acl is empty: pass at least one entry, or None", operation="connect")
    check_acl(entries, "", "connect")
    return entries


def create_request(
    chroot: Chroot,
    path: str,
    data: bytes | str | None,
    options: CreateOptions,
    *,
    default_acl: Sequence[ACL] | None,
    with_stat: bool = False,
) -> tuple[Op, CreateRequest | CreateTTLRequest]:
    """Return the opcode and record of a create. Raises `BadArguments` for options that exclude each other."""
    check_path(path, "create", sequential=options.sequential)
    _check_options(path, options)
    if data.__class__ is not bytes and data is not None:
        data = as_bytes(data, path, "create")
    acl = list((default_acl or OPEN_ACL) if options.acl is None else options.acl)
    check_acl(acl, path, "create")
    server_path = chroot.to_server_path(path)
    if options.ttl is not None:
        mode = CreateMode.PERSISTENT_WITH_TTL + options.sequential  # the sequential mode is one higher
        return Op.CREATE_TTL, CreateTTLRequest(server_path, data, acl, mode, _ttl_ms(options.ttl))
    if options.container:
        return Op.CREATE_CONTAINER, CreateRequest(server_path, data, acl, CreateMode.CONTAINER)
    flags = CreateMode.EPHEMERAL * options.ephemeral + CreateMode.PERSISTENT_SEQUENTIAL * options.sequential
    return (Op.CREATE2 if with_stat else Op.CREATE), CreateRequest(server_path, data, acl, flags)


def _ttl_ms(ttl: Duration) -> int:
    try:
        return round(checked_seconds(ttl, "ttl") * 1000)
    except (OverflowError, ValueError) as error:
        raise type(error)(f"ttl must be a finite number of seconds, or None for no ttl, got {ttl}") from None


def _check_options(path: str, options: CreateOptions) -> None:
    if options.ttl is None and not options.container:
        return
    check_flag(options.container, "container")
    ttl = optional_seconds(options.ttl, "ttl")
    rules = (
        (
            options.container and (options.ephemeral or options.sequential),
            "a container cannot be ephemeral or sequential",
        ),
        (
            ttl is not None and (options.ephemeral or options.container),
            "only a persistent znode can have a ttl",
        ),
        (
            ttl is not None and not 0 < _ttl_ms(ttl) <= TTL_MS_MAX,
            f"ttl must be from 0.001 to {TTL_MS_MAX // 1000} seconds, got {ttl}",
        ),
    )
    for is_violated, why in rules:
        if is_violated:
            raise BadArguments(why, path=path, operation="create")


def reconfig_request(
    joining: str | None, leaving: str | None, new_members: str | None, from_config: int
) -> ReconfigRequest:
    """Return the record of a reconfig. Raises `BadArguments` for values that cannot be encoded. The server
    validates the server lines."""
    if not -_LONG_BOUND <= from_config < _LONG_BOUND:
        raise BadArguments(
            f"from_config must be a signed 64-bit integer, got {from_config!r}", operation="reconfig"
        )
    for name, text in {"joining": joining, "leaving": leaving, "new_members": new_members}.items():
        if not isinstance(text, str | None):
            raise TypeError(f"reconfig: {name} must be a string with items separated by commas, got {text!r}")
        try:
            (text or "").encode()
        except UnicodeEncodeError:
            raise BadArguments(f"{text!r} cannot be encoded as UTF-8", operation="reconfig") from None
    return ReconfigRequest(joining, leaving, new_members, from_config)
