"""The demos end without a traceback after Ctrl-C or a closed pipe, and still show every other error."""

from __future__ import annotations

import logging
import signal

import pytest
import trio

from demos._support.ending import ends_quietly
from demos._support.runner import redirect_warnings, run_interruptibly
from tests.integration.demos.playing import started
from tests.support.extent import nightly_only


def group(*errors):
    return BaseExceptionGroup("", errors)


@ends_quietly
def fail_with(error):
    raise error


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (KeyboardInterrupt(), 130),
        (BrokenPipeError(), 1),
        (group(group(BrokenPipeError())), 1),
        (group(BrokenPipeError(), group(KeyboardInterrupt())), 130),
    ],
)
def test_both_causes_become_an_exit_status(error, status):
    assert fail_with(error) == status


@pytest.mark.parametrize("cause", [KeyboardInterrupt, BrokenPipeError])
def test_a_group_with_another_error_is_raised_whole(cause):
    error = group(cause(), group(cause(), KeyError()))
    with pytest.raises(BaseExceptionGroup) as caught:
        fail_with(error)
    assert caught.value is error


def test_repeated_ctrl_c_does_not_interrupt_the_cleanup():
    cleaned = []

    async def work():
        try:
            signal.raise_signal(signal.SIGINT)
            await trio.sleep(60)
        finally:
            signal.raise_signal(signal.SIGINT)
            await trio.lowlevel.cancel_shielded_checkpoint()
            cleaned.append(True)

    with pytest.raises(KeyboardInterrupt):
        run_interruptibly(work)
    assert cleaned


def test_a_warning_for_a_closed_pipe_does_not_crash_trio():
    async def work():
        attempted = trio.Event()

        def add_line(text):
            attempted.set()
            raise BrokenPipeError

        with redirect_warnings(add_line), trio.fail_after(60):
            logging.getLogger("coord").warning("the disk is slow")
            await attempted.wait()

    trio.run(work)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["scheduler", "kazoo_config", nightly_only("broker_cluster")])
def test_a_closed_pipe_ends_a_demo_quietly(name):
    with started(name) as (process, _):
        process.stdout.readline()
        process.stdout.close()
        assert process.stderr.read() == ""
    assert process.returncode in (0, 1)  # a short demo may have printed everything
