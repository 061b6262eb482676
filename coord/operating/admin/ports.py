"""Opens the HTTP ports that zoo.cfg enables (the admin port and the metrics port), and keeps them open.

A failure here never stops the server, and is only logged. For example, the extra ``coord[admin]`` may be
missing, another program may be using the port, or a certificate may be damaged.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from coord.config import Config
from coord.config.settings import AdminSettings
from coord.errors import ConfigError, how_to_install
from coord.internal.addresses import is_loopback
from coord.internal.listening import listen
from coord.internal.logs import fields
from coord.operating.monitoring.server_view import ServerView
from coord.replica.log_throttle import NEVER, LogThrottle
from coord.server.backoff import Backoff

if TYPE_CHECKING:
    from coord.server.server import Server
    from coord.web.http_server import Application

log = logging.getLogger("coord.server")

BACKOFF_SECONDS_MIN: Final = 1.0
BACKOFF_SECONDS_MAX: Final = 60.0


class _Port(NamedTuple):
    address: str
    number: int
    create_app: Callable[[bool, trio.Nursery], Application]
    """Creates the application. Its arguments are whether the port is on loopback, and a nursery."""
    options: Mapping[str, Any] = {}
    """Keyword arguments for `serve_http`."""


async def run_admin_ports(
    config: Config,
    view: Callable[[], ServerView | None],
    server: Callable[[], Server | None] = lambda: None,
    why_no_server: Callable[[], str] = str,
) -> None:
    """Serve until cancelled, or return at once if no HTTP port is enabled.

    `view` and `server` return None while no server is running. `why_no_server` returns the reason for
    `/ready` if the server is stopped on purpose, and "" otherwise.
    """
    if not config.admin_enable_server and config.metrics is None:
        return
    try:
        with suppress(RuntimeError):  # If no thread can be started, import in this one.
            await trio.to_thread.run_sync(_import_extra)
        _import_extra()
        ports = list(_ports(config, view, server, why_no_server))
    except ImportError as error:
        log.warning(f"the HTTP port is disabled: {how_to_install('admin')}", extra=fields(missing=error.name))
        return
    async with trio.open_nursery() as nursery:
        for port in ports:
            nursery.start_soon(_keep_open, port)


def _import_extra() -> None:
    """Import the modules that need ``coord[admin]``, which takes half a second. Raises `ImportError`."""
    for module in ("coord.operating.admin.app", "coord.web.http_server"):
        import_module(module)


def _ports(
    config: Config,
    view: Callable[[], ServerView | None],
    server: Callable[[], Server | None],
    why_no_server: Callable[[], str],
) -> Iterator[_Port]:
    from coord.operating.admin.app import (
        LazyConsole,
        admin_app,
        history_directories,
        metrics_app,
        own_client_address,
    )

    names = _host_names(config)

    def create_app(only_local: bool, nursery: trio.Nursery) -> Application:
        hosts = own_client_address(config)
        console = LazyConsole(nursery, hosts, names, history_directories(config)) if hosts else None
        return admin_app(
            config.admin,
            view,
            server,
            console,
            only_local=only_local,
            names=names,
            why_no_server=why_no_server,
        )

    if config.admin_enable_server:
        admin = config.admin
        try:
            yield _Port(admin.address, admin.port, create_app, _options(admin))
        except ConfigError as error:
            log.error("the admin port is disabled because HTTPS cannot be set up: %s", error)
    if config.metrics is not None:
        yield _Port(config.metrics.address, config.metrics.port, lambda *_: metrics_app(view, names))


def _host_names(config: Config) -> list[str]:
    own = config.members.get(config.my_id)
    return [socket.gethostname(), *([own.host] if own else [])]


def _options(admin: AdminSettings) -> dict[str, Any]:
    """Return the options for `serve_http`. Raises `ConfigError` if the certificates cannot be used."""
    options: dict[str, Any] = {"idle_seconds": admin.idle_ms / 1000}
    if admin.problem:
        raise ConfigError(admin.problem)
    if admin.tls is not None:
        from coord.security.tls_context import ReloadingContext, create_server_context

        context = ReloadingContext(create_server_context, admin.tls)
        options |= {"tls": lambda: context.at(trio.current_time()), "http_too": not admin.https_only}
    return options


async def _keep_open(port: _Port) -> None:
    """Serve one port until cancelled. Log failures, and retry with backoff."""
    from coord.web.http_server import serve_http

    backoff = Backoff(BACKOFF_SECONDS_MIN, BACKOFF_SECONDS_MAX)
    throttle = LogThrottle(NEVER)
    while True:
        try:
            # This needs a thread, because the address may be a host name and DNS may be slow.
            listening = await trio.to_thread.run_sync(listen, port.address, port.number)
            address, number = listening.getsockname()[:2]
            log.info("listening for HTTP", extra=fields(address=f"{port.address}:{number}"))
            only_local = is_loopback(address)
            async with trio.open_nursery() as nursery:
                await serve_http(port.create_app(only_local, nursery), listening, **port.options)
        except OSError as error:
            if throttle.is_due(str(error)):
                endpoint = f"{port.address}:{port.number}"
                log.error("the HTTP port cannot be opened yet: %s", error, extra=fields(address=endpoint))
        except Exception:
            log.exception("the HTTP port has failed; reopening it")
        await backoff.pause()
