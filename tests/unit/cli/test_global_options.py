"""The global options are independent of each command's own options."""

from __future__ import annotations

import pytest

from coord.cli.command_line import cli


def test_no_option_shares_its_name_with_a_global_option() -> None:
    """click stores parsed values by name, so both options would receive the same value."""
    commands = list(cli.all_commands().values())
    while commands:
        command = commands.pop()
        commands += getattr(command, "commands", {}).values()
        names = [param.name for param in command.params]
        assert not [param.name for param in cli.params if names.count(param.name) > 1], command.name


@pytest.mark.parametrize(
    ("line", "timeout", "duration"),
    [
        ("--timeout 7 bench --seconds 0.3", 7, 0.3),
        ("bench -t 0.3", 10, 0.3),
        ("bench --timeout 7", 7, 5),
        ("bench --timeout 7 -n 100", 7, None),
    ],
)
def test_the_timeout_of_bench_is_not_its_duration(line: str, timeout: float, duration: float | None) -> None:
    job, target = cli.main(line.split(), standalone_mode=False).args
    assert target.seconds == job.options["timeout"] == timeout
    assert job.arguments[0].seconds == duration
