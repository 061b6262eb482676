"""`with_semaphore` checks its limit on first use, and then follows `set_limit`, as a `Semaphore` does."""

from __future__ import annotations

import pytest

from coord import blocking


@pytest.fixture
def zk(world):
    return blocking.LazyClient(world.hosts)


def new_function(zk):
    """Return a decorated function, as a new process would define it."""

    @blocking.with_semaphore(zk, "/exports/{tenant}", 3)
    def export(tenant):
        return int(zk.get(f"/exports/{tenant}")[0])

    return export


@pytest.mark.slow
@pytest.mark.parametrize("limit", [1, 5])
def test_a_function_in_use_follows_set_limit_on_each_of_its_paths(zk, limit):
    export = new_function(zk)
    assert export("used") == 3
    for tenant in ("used", "unused"):
        blocking.Semaphore(zk, f"/exports/{tenant}").set_limit(limit)
    assert [export("used"), export("unused"), export("new"), export("used")] == [limit, limit, 3, limit]


def test_a_different_limit_that_was_stored_before_the_first_call_is_refused(zk):
    blocking.Semaphore(zk, "/exports/old").set_limit(5)
    export = new_function(zk)
    for _ in range(2):
        with pytest.raises(blocking.SemaphoreMismatch, match="the stored limit is 5, but 3 was given"):
            export("old")
        assert export("new") == 3
