"""The pause that the loops with an exponential backoff share."""

from coord.internal.doubling_pause import DoublingPause


def test_the_pause_doubles_up_to_its_limit() -> None:
    pause = DoublingPause(0.5, 3)
    assert [pause.take() for _ in range(5)] == [0.5, 1, 2, 3, 3]


def test_a_reset_returns_to_the_first_pause() -> None:
    pause = DoublingPause(0.5, 3)
    pause.take()
    pause.reset()
    assert [pause.take() for _ in range(2)] == [0.5, 1]
