"""The trial's view of an application's database. Every commit of a charge is slow, and can be held up."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import psycopg
from psycopg.conninfo import make_conninfo

from tests.robustness.web_trial.programs import Application

# The delay lets the next holder read the order first, if a program commits after the release.
_SLOW_COMMITS: Final = """
CREATE FUNCTION delay_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    PERFORM pg_advisory_xact_lock_shared(NEW.order_id), pg_sleep(0.05);
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER delay_commit AFTER INSERT ON {charges} INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION delay_commit();
"""

_database_numbers: Final = itertools.count(1)


def create_database(postgres: str) -> str:
    """Create an empty database on the server, and return its connection string."""
    name = f"shop{next(_database_numbers)}"
    with psycopg.connect(postgres, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
    return make_conninfo(postgres, dbname=name)


class Database:
    def __init__(self, connection: psycopg.Connection, application: Application) -> None:
        """`connection` is in autocommit mode, and its database has the application's tables."""
        self._connection = connection
        self._orders = application.orders_table
        self._charges = application.charges_table
        self._order_ids = itertools.count(1)
        connection.execute(_SLOW_COMMITS.format(charges=self._charges))

    def new_order(self) -> int:
        order = next(self._order_ids)
        self._connection.execute(f"INSERT INTO {self._orders} VALUES (%s, false, 0)", [order])
        return order

    @contextmanager
    def commit_held(self, order: int) -> Iterator[None]:
        """During the block, a transaction that charges the order waits in its commit."""
        self._connection.execute("SELECT pg_advisory_lock(%s)", [order])
        try:
            yield
        finally:
            self._connection.execute("SELECT pg_advisory_unlock(%s)", [order])

    def backends_in_commit(self, order: int) -> set[int]:
        """The processes of Postgres that wait because of `commit_held`."""
        query = "SELECT pid FROM pg_locks WHERE NOT granted AND locktype = 'advisory' AND objid = %s"
        return {pid for (pid,) in self._connection.execute(query, [order])}

    def blocked_backends(self) -> set[int]:
        """The processes of Postgres that wait for a held commit, or for a row lock."""
        query = "SELECT pid FROM pg_locks WHERE NOT granted AND locktype IN ('advisory', 'transactionid')"
        return {pid for (pid,) in self._connection.execute(query)}

    def check(self, confirmed: set[int]) -> None:
        """Check that each order has one charge if it is paid, and none otherwise. The orders in `confirmed`
        must be paid."""
        rows = self._connection.execute(
            f"SELECT o.id, paid, token, count(order_id) FROM {self._orders} o "
            f"LEFT JOIN {self._charges} ON order_id = o.id GROUP BY o.id ORDER BY o.id"
        ).fetchall()
        twice = [order for order, _, _, charges in rows if charges > 1]
        assert not twice, f"{len(twice)} of {len(rows)} orders were charged twice: {twice}"
        for order, paid, token, charges in rows:
            assert paid == (charges == 1), f"order {order} has paid={paid} and {charges} charges"
            assert paid == (token > 0), f"order {order} has paid={paid} and the token {token}"
            assert paid or order not in confirmed, f"order {order} got the status 200, but is not paid"
