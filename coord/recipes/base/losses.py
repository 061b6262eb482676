"""The rule for loops that hold one grant after another, such as `Election.run` and `run_controller`."""

from __future__ import annotations

from collections.abc import Callable

from coord import SessionExpired
from coord.internal.tasks import leaf_exceptions


def allows_new_grant(failure: BaseException, is_loss: Callable[[BaseException], bool], *, lost: bool) -> bool:
    """Whether a loop that holds one grant after another continues after `failure`. The exception, or each one
    in its group, must satisfy `is_loss`. `SessionExpired` counts, too, if the grant is `lost`."""
    errors = leaf_exceptions(failure)
    return all(is_loss(error) or (lost and isinstance(error, SessionExpired)) for error in errors)
