"""The fixture for tests that only render the chart."""

import pytest

from tests.integration.deployment.helm.chart import without_cluster


@pytest.fixture
def tools(tmp_path):
    with without_cluster(tmp_path) as tools:
        yield tools
