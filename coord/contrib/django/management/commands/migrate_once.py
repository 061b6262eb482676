"""``manage.py migrate_once``: runs `migrate` under a distributed lock, one process at a time.

A thread cannot be cancelled, so the command checks the lock before each migration and before each statement
in a transaction. docs/design/plugins.md ("Django") explains the limits.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from typing import Any

from django.conf import settings
from django.core.management import get_commands, load_command_class
from django.core.management.base import BaseCommand, CommandError
from django.db import connections

from coord import CoordError
from coord.blocking import Grant, Lock, TooSlowError, connect
from coord.contrib.configured_server import configured_server, with_preference
from coord.recipes.base.znode_names import znode_name


def _migrate() -> Any:
    """Return the class of the project's `migrate` command, which an app may have overridden."""
    command = get_commands()["migrate"]
    return type(command if isinstance(command, BaseCommand) else load_command_class(command, "migrate"))


class Command(_migrate()):  # type: ignore[misc]  # the base class is chosen at run time
    """`migrate` with a lock for its database."""

    help = (
        "Runs migrate under a distributed lock, so that only one process updates the database schema at a "
        "time."
    )
    _grant: Grant

    def handle(self, *args: Any, **options: Any) -> Any:
        """Raises CommandError if there is no server, or if the lock is lost."""
        connection = connections[options["database"]]
        path = f"/django/migrate/{znode_name(str(connection.settings_dict['NAME']))}"
        identity = f"process {os.getpid()} of {socket.gethostname()}"
        try:
            server = configured_server(
                getattr(settings, "COORD_SERVER", None), "COORD_SERVER in the settings"
            )
            with connect(server, **with_preference(server, getattr(settings, "COORD_OPTIONS", {}))) as zk:
                zk.ensure_chroot()
                lock = Lock(zk, path, data=identity.encode())
                for other in lock.contenders()[:1]:
                    self.stdout.write(f"Waiting while {other.data.decode(errors='replace')} migrates.")
                with lock as self._grant, connection.execute_wrapper(self._ensure_in_transaction):
                    return super().handle(*args, **options)
        except (CoordError, TooSlowError) as error:
            raise CommandError(str(error)) from error

    def migration_progress_callback(self, action: str, migration: Any = None, fake: bool = False) -> None:
        if action.endswith("_start"):
            self._grant.ensure()
        super().migration_progress_callback(action, migration, fake)

    def _ensure_in_transaction(self, execute: Callable[..., Any], *args: Any) -> Any:
        """Check the lock before a statement in a transaction, so that losing it rolls the migration back.
        Statements outside a transaction cannot be undone, so they are allowed to finish."""
        if args[-1]["connection"].in_atomic_block:
            self._grant.ensure()
        return execute(*args)
