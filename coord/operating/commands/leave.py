"""The command ``coord leave``: removes the local server, or another member, from the ensemble."""

from __future__ import annotations

import argparse
import shlex
import sys
from collections.abc import Sequence

import trio

from coord.config.membership import MEMBER_ID_MAX
from coord.errors import CoordError
from coord.operating.commands.target_option import StoreTarget
from coord.operating.joining.control_socket import (
    add_config_argument,
    call_server,
    number_up_to,
    send_command,
    server_directory,
)
from coord.operating.joining.local_member import includes_local_member
from coord.operating.joining.stateful_set import ReplicaCountUnknown, scaled_down_to
from coord.operating.local_directory_control import wait_until_free


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="coord leave",
        description="Remove this machine's server from its ensemble. The server then exits. A server that "
        "is merely stopped remains a member.",
    )
    add_config_argument(parser)
    which = parser.add_mutually_exclusive_group()
    which.add_argument(
        "--member",
        action=StoreTarget,
        type=number_up_to(MEMBER_ID_MAX),
        metavar="ID",
        help="remove this other member instead, for example a dead one. `coord config` lists the ids",
    )
    parser.add_argument(
        "--forget",
        action="store_true",
        help="with --member: also delete the record of its disk, so that its id can be reused. Use this only "
        "if the disk is destroyed",
    )
    which.add_argument(
        "--if-scaled-down",
        action="store_true",
        help="for Kubernetes: leave only if the StatefulSet was scaled down. This removes all surplus pods, "
        "but never pod 0",
    )
    return parser


def main(argv: Sequence[str], servers: str | None = None) -> int:
    """Return 0 if the member was removed or need not be, 1 if it cannot be, and 2 for invalid arguments.
    `servers` is the value of a `--server` before the command's name."""
    parser = _parser()
    options = parser.parse_args(argv)
    if options.forget and options.member is None:
        parser.error("--forget requires --member")
    if servers is not None and (refusal := _check_servers(servers, options)):
        print(f"coord leave: {refusal}", file=sys.stderr)
        return 2
    request = "leave" if options.member is None else f"remove {options.member} {options.forget:d}"
    server_exits = options.member is None
    if options.if_scaled_down:
        try:
            replicas = scaled_down_to()
        except ReplicaCountUnknown as error:
            print(f"coord leave: this server remains a member: {error}", file=sys.stderr)
            return 1
        if replicas is None:
            return 0
        request = f"scale {replicas}"
        server_exits = replicas > 0
    members = call_server(options, "leave", lambda directory: send_command(directory, request))
    if members is None:
        return 1
    if server_exits:
        wait_until_free(server_directory(options))
    print(members)
    return 0


def _check_servers(servers: str, options: argparse.Namespace) -> str:
    """Return why `--server` is refused, or "" if it includes the local member."""
    try:
        directory = server_directory(options)
        if trio.run(includes_local_member, servers, directory, options.config):
            return ""
    except CoordError as error:
        return str(error)
    command = "coord leave" if options.config is None else f"coord leave {shlex.quote(str(options.config))}"
    return (
        f"expected a --server that includes the member in {directory.parent.absolute()}, got {servers!r}. To "
        f"remove that member, run `{command}`. To remove another one, run `{command} --member ID`, with its "
        "id from `coord config`"
    )
