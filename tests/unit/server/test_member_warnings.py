"""Tests the warnings about weights and groups."""

import pytest

from coord.config import Config
from coord.config.membership import Membership
from coord.server.network.member_warnings import warn_about_settings

SERVERS = "server.1=127.0.0.1:2881:3881,server.2=127.0.0.1:2882:3882:observer"


@pytest.mark.parametrize(
    ("lines", "warnings"),
    [
        ("weight.1=2", ["the weight lines have no effect"]),
        ("group.1=1:2", ["an observer in a group"]),
        ("group.1=1,weight.1=2", []),
    ],
)
def test_only_misleading_weights_and_groups_cause_a_warning(lines, warnings, caplog):
    listed = Membership.from_text(f"{SERVERS},{lines}")
    config = Config(members=listed.members, groups=listed.groups, weights=listed.weights, my_id=1)
    warn_about_settings(config, 1)
    for message, warning in zip(caplog.messages, warnings, strict=True):
        assert message.startswith(warning)
