"""The credentials of the running command, which `lock`, `elect` and `once` pass on to their child command."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from coord import Client
from coord.client.environment import Credentials, join_credentials
from coord.wire.acl_text import acl_text

_current: ContextVar[Credentials] = ContextVar("credentials", default=())


@contextmanager
def using_credentials(credentials: Credentials) -> Iterator[None]:
    """Declare that the sessions of the jobs in the block have these credentials."""
    token = _current.set(credentials)
    try:
        yield
    finally:
        _current.reset(token)


def access_environment(zk: Client) -> dict[str, str]:
    """Return the variables that give a nested `coord` command the credentials and default ACL of `zk`."""
    variables = {}
    if credentials := _current.get():
        variables["COORD_AUTH"] = join_credentials(credentials)
    if zk.default_acl is not None:
        variables["COORD_ACL"] = acl_text(zk.default_acl)
    return variables
