"""Real servers for tests and demos: in your process with fault injection, or as an ensemble of processes.

Synopsis::

    async with embedded_server() as server:  # starts in milliseconds, in memory, on a free port
        async with coord.connect(server.connect_string) as zk:
            await zk.create("/hello", b"world")

    async with embedded_server(data_dir=tmp_path) as server:  # on disk; a later server finds the data
        ...

    async with embedded_ensemble() as ensemble:  # three members in this process
        await ensemble.kill_leader()

    async with local_ensemble() as ensemble:  # three processes, started within a second
        ...

    with server_in_thread() as server:  # for tests without trio; all methods are plain calls
        server.expire_session(kazoo_client)

    with redirect(app.zk, server.connect_string):  # an application's module-level LazyClient
        ...

With pytest, use the fixtures of `pytest_coord`. To read the code, start with the module ``embedded``.
"""

from coord.operating.commands.ensemble import Status
from coord.testing.clock import advance
from coord.testing.conformance import check_recipe
from coord.testing.embedded import EmbeddedServer, embedded_server
from coord.testing.ensemble import EmbeddedEnsemble, EmbeddedMember, embedded_ensemble
from coord.testing.processes import LocalEnsemble, LocalServer, local_ensemble
from coord.testing.redirection import redirect
from coord.testing.threads import (
    EnsembleHandle,
    MemberHandle,
    ServerHandle,
    ensemble_in_thread,
    server_in_thread,
)

__all__ = [
    "EmbeddedEnsemble",
    "EmbeddedMember",
    "EmbeddedServer",
    "EnsembleHandle",
    "LocalEnsemble",
    "LocalServer",
    "MemberHandle",
    "ServerHandle",
    "Status",
    "advance",
    "check_recipe",
    "embedded_ensemble",
    "embedded_server",
    "ensemble_in_thread",
    "local_ensemble",
    "redirect",
    "server_in_thread",
]
