"""The plugins raise `RequestTooLarge` for a value that the server refuses, and do not reconnect in a loop."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from coord import RequestTooLarge
from coord.blocking import Election, connect
from coord.contrib.beat_term import BeatTerm
from coord.recipes.job_records.beat_record import BeatRecord
from coord.testing import server_in_thread
from tests.integration.frameworks.torch_stand_in import load_torchrun

LARGE = "x" * 1_100_000


@pytest.fixture
def zk():
    with server_in_thread() as server, connect(server.connect_string, timeout=40) as client:
        yield client


@pytest.fixture
def torchrun(monkeypatch):
    return load_torchrun(monkeypatch)


def test_torchrun_raises_for_a_value_that_is_too_large(zk, torchrun):
    zk.create("/store")
    store, backend = torchrun.CoordStore(zk, "/store"), torchrun.CoordBackend(zk, "/state")
    for value in ("first", "second"):
        store.set("key", value)
    assert [store.add("count", 2), store.add("count", 3), zk.get("/store/key")[0]] == [2, 5, b"second"]
    assert [backend.set_state(b"a"), backend.set_state(b"b")] == [(b"a", 0, True), (b"a", 0, False)]
    with pytest.raises(RequestTooLarge):
        backend.set_state(LARGE.encode(), 0)
    with pytest.raises(RequestTooLarge):
        store.set("key", LARGE)


def test_celery_beat_raises_for_a_record_that_is_too_large(zk):
    with Election(zk, "/beat/leader").lead() as grant:
        term = BeatTerm(zk, "/beat", grant)
        term.begin()
        record = BeatRecord("entry", datetime.now(UTC))
        term.write(record)
        with pytest.raises(RequestTooLarge):
            term.write(record._replace(sending=LARGE))
        assert term.records == {"entry": record}
