import logging
from contextlib import ExitStack

import pytest

from tests.integration.takeover.host import Host


@pytest.fixture
def host(tmp_path, monkeypatch, caplog):
    caplog.set_level(logging.INFO)
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        yield Host(tmp_path, stack)
