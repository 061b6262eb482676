"""A user's function may have annotations that cannot be evaluated, as Python 3.14 allows without quotes."""

# ruff: noqa: F821 (the annotations use undefined names on purpose)

import sys

import pytest

from coord import blocking
from coord.testing import server_in_thread

pytestmark = pytest.mark.skipif(
    sys.version_info < (3, 14), reason="annotations are deferred from Python 3.14 on"
)


@pytest.fixture
def zk():
    with server_in_thread() as server, blocking.connect(server.connect_string) as client:
        yield client


def test_a_decorated_function_is_called(zk):
    def path_of(name: Undefined):
        return f"/{name}"

    def contenders(name: Undefined):
        return len(zk.children(f"/{name}"))

    assert blocking.with_lock(zk, "/{name}")(contenders)("a") == 1
    assert blocking.with_lock(zk, path_of)(contenders)("b") == 1


def test_callbacks_are_accepted(zk):
    queue = blocking.Queue(zk, "/queue")
    taken = []

    def work(item: Undefined):
        taken.append(item.data)
        queue.stop()

    blocking.Timetable(zk, "/jobs").add("job", work, every=60)
    with blocking.Lock(zk, "/lock").acquire(on_lost=work):
        queue.put(b"item")
        queue.run(work)
    assert taken == [b"item"]
