"""A superuser and a high fencing token, for tests that raise an ensemble's tokens."""

from __future__ import annotations

from coord.state.acl import digest_identities

SETTINGS = {"super_digest": digest_identities("super:secret", "sha1")[0].id}
HIGH = 75_000_000 << 32 | 1234
