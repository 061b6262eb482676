"""Sessions whose clients have crashed, and that the server has not expired yet."""

from __future__ import annotations

from contextlib import suppress

import coord
from tests.support.proxy import open_proxy


async def claim_and_crash(hosts, claim, timeout):
    """Leave a session behind that holds the claim and has no client, and return its id."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=timeout) as zk:
        with suppress(coord.CoordError):
            async with claim(zk):
                proxy.close()
                await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
        return zk.session.id
