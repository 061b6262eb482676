"""Apache ZooKeeper answers the question whether it serves anonymous clients."""

import pytest

from coord.config import Config
from coord.operating.takeover.admission import Admission, ask_zookeeper
from tests.interop.takeover.zookeeper_process import ZooKeeperProcess
from tests.support.servers import HOST, Implementation

pytestmark = pytest.mark.java

ENFORCED = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"}


@pytest.mark.parametrize(("settings", "expected"), [({}, Admission.SERVES), (ENFORCED, Admission.REFUSES)])
def test_the_answer_of_apache_zookeeper(tmp_path, settings, expected):
    with ZooKeeperProcess(tmp_path, settings, implementation=Implementation.ZOOKEEPER) as server:
        assert ask_zookeeper(Config(client_port_address=HOST, client_port=server.port)) is expected
