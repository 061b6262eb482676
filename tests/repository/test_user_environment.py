"""The user's environment variables do not reach the tests."""

from __future__ import annotations

import os

import pytest

from tests.support.user_environment import isolate


def test_only_the_settings_of_the_tests_remain():
    kept = {"COORD_TEST_EXTENT": "quick", "ZOOKEEPER_CLASSPATH": "a.jar", "http_proxy": "http://proxy"}
    environment = {**kept, "COORD_AUTH": "digest:ann:secret", "COORD_PREFER": "nearest", "ZOOCFGDIR": "conf"}
    isolate(environment)
    assert environment == {**kept, "no_proxy": "127.0.0.1,localhost,::1"}


@pytest.mark.parametrize(("exempt", "result"), [("mirror", "127.0.0.1,localhost,::1,mirror"), ("*", "*")])
def test_the_hosts_that_need_no_proxy_are_kept(exempt, result):
    environment = {"no_proxy": exempt}
    isolate(environment)
    assert environment == {"no_proxy": result}


def test_this_process_is_isolated():
    assert os.environ["no_proxy"].startswith(("127.0.0.1,", "*"))
