"""A program that exits while daemon threads hold every kind of grant.

After coord's own exit handler has run, it prints its session id, and waits for the end of its input while the
test looks at the server. Then it prints, for each adapter, whether the body is still running with a grant
that is not `lost`.

    python -m tests.conformance.exiting_holder FLAVOR HOSTS PATHS_AS_JSON SERVER_TIME
"""

import atexit
import json
import sys
from datetime import datetime

from tests.support.waiting import wait_until

SESSION_SECONDS = 1000


def main(flavor_name, hosts, paths, server_time):
    entries = {}

    @atexit.register  # before coord registers its handler, so this one runs later
    def report():
        print(session_id, flush=True)
        sys.stdin.read()
        print(json.dumps({name: entry.running and not entry.handle.lost for name, entry in entries.items()}))

    from coord.bridge.portal import Portal  # this import registers coord's handler
    from tests.conformance.adapters import ADAPTERS
    from tests.conformance.flavors import FLAVORS

    flavor = FLAVORS[flavor_name](Portal().start() if flavor_name == "trio" else None)

    def enter(adapter, program, zk=None, **options):
        actor = flavor.start(adapter, program, zk, json.loads(paths)[adapter.__name__], options)
        wait_until(lambda: actor.entries or actor.done, f"the body of {adapter.__name__}")
        assert actor.entries, actor
        return actor.entries[0]

    zk = enter(ADAPTERS[0], "connect", hosts=hosts, timeout=SESSION_SECONDS).handle
    session_id = zk.session.id
    now = datetime.fromisoformat(server_time)
    for adapter in ADAPTERS:
        if adapter.grants:
            entries[adapter.__name__] = enter(adapter, "use", zk, clock=lambda: now)


if __name__ == "__main__":
    main(*sys.argv[1:])
