"""Finds the session id of a client, which may be kazoo's or coord's.

It imports no client library, but reads the attributes that their clients have.

Synopsis::

    session_id_of(KazooClient(...))  # and coord's clients, their sessions and handles
    session_id_of(0x1700000001)
"""

from __future__ import annotations


def session_id_of(client: object) -> int:
    """The session id as a signed number, as in the protocol. Raises `TypeError` for an object that has no
    session, and `ValueError` for a client that has none at the moment."""
    found = _id_in(client)
    if found is None:
        raise TypeError(f"expected a session id, a kazoo client or a coord client, got {client!r}")
    if found == 0:
        raise ValueError(f"{client!r} has no session: it is not connected, or its session has ended")
    found &= (1 << 64) - 1
    return found - (1 << 64) if found >= 1 << 63 else found


def _id_in(client: object) -> int | None:
    """The object's session id; 0 if it has no session at the moment, None if it is not a client."""
    if isinstance(client, int) and not isinstance(client, bool):
        return client
    if hasattr(client, "client_id"):  # kazoo's: a pair, None before the first connection
        return 0 if client.client_id is None else _first(client.client_id)
    if hasattr(client, "session"):
        return _id_in(client.session)
    if isinstance(client, tuple):
        return _first(client)
    found = getattr(client, "id", None)
    return found if isinstance(found, int) else None


def _first(pair: tuple[object, ...]) -> int | None:
    return pair[0] if pair and isinstance(pair[0], int) else None
