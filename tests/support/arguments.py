"""Lets a test see the warnings about mistaken arguments, which a process logs only once."""

from coord.internal import values


def forget_argument_warnings():
    values._warn_once.cache_clear()
