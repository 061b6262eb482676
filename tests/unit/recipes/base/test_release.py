"""Ctrl-C during a release ends the program with `KeyboardInterrupt`."""

import signal
import sys

import pytest
import trio

import coord
from recipes import Party

BLOCKS = 3
"""The number of `with` statements that the release of a named member leaves."""


@pytest.mark.parametrize("block", range(BLOCKS))
def test_ctrl_c_at_the_end_of_a_block_leaves_no_cancel_scope_open(coord_server, block):
    exits = iter(range(BLOCKS))

    def interrupt(frame, event, _argument):
        is_exit = (event, frame.f_code.co_name) == ("call", "__exit__")
        if is_exit and frame.f_back.f_code.co_name == "release_shared_name" and next(exits) == block:
            sys.setprofile(None)
            signal.raise_signal(signal.SIGINT)

    async def join_and_leave():
        async with coord.connect(coord_server.connect_string) as zk, Party(zk, "/party").join(name="a"):
            sys.setprofile(interrupt)

    try:
        with pytest.raises(KeyboardInterrupt):
            trio.run(join_and_leave)
    finally:
        sys.setprofile(None)
