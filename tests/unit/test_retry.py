"""`Retry` suppresses the errors after which a step can be repeated, and no others."""

import pytest

from coord import BadVersion, ClientClosed, ConnectionLost, NoNode, RequestTooLarge, SessionExpired
from coord.client.retry import Retry, idempotent
from recipes import OutcomeUnknown


@pytest.mark.parametrize(
    ("error", "maybe_applied"), [(ConnectionLost, True), (SessionExpired, False), (BadVersion, False)]
)
def test_a_transient_error_or_a_listed_conflict_is_suppressed(error, maybe_applied):
    with Retry(BadVersion) as retry:
        raise error()
    assert retry.maybe_applied is maybe_applied


@pytest.mark.parametrize("error", [RequestTooLarge(2**21), NoNode(), ClientClosed(), KeyboardInterrupt()])
def test_any_other_error_is_raised(error):
    with pytest.raises(type(error)), Retry(BadVersion) as retry:
        raise error
    assert not retry.maybe_applied


def test_a_step_for_one_session_raises_session_expired_and_remembers_a_lost_reply():
    retry = Retry(new_session=False)
    with retry:
        raise ConnectionLost()
    with pytest.raises(SessionExpired), retry:
        raise SessionExpired()
    assert retry.maybe_applied


@pytest.mark.parametrize("conflicts", [(), (BadVersion,), (ConnectionLost,)])
def test_an_unknown_outcome_is_not_repeated(conflicts):
    with pytest.raises(OutcomeUnknown), Retry(*conflicts) as retry:
        raise OutcomeUnknown()
    assert retry.maybe_applied


def test_an_unknown_outcome_is_repeated_on_request():
    with Retry(OutcomeUnknown) as retry:
        raise OutcomeUnknown()
    assert retry.maybe_applied


@pytest.mark.parametrize("argument", [3, print, BadVersion(), KeyboardInterrupt])
def test_a_conflict_must_be_an_exception_class(argument):
    with pytest.raises(TypeError, match="expects exception classes"):
        Retry(argument)


async def test_an_idempotent_function_is_repeated_with_its_arguments_until_it_returns():
    errors = [ConnectionLost(), SessionExpired(), BadVersion()]

    @idempotent(BadVersion)
    async def add(first, *, second):
        if errors:
            raise errors.pop()
        return first + second

    assert await add(1, second=2) == 3
    assert errors == []


@pytest.mark.parametrize("error", [SessionExpired, BadVersion])
async def test_an_idempotent_function_raises_the_errors_that_retry_raises(error):
    errors = [error()]

    @idempotent(new_session=False)
    async def fail_once():
        if errors:
            raise errors.pop()

    with pytest.raises(error):
        await fail_once()
