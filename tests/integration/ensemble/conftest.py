"""The fixtures of the ensemble tests."""

from tests.support.ensemble.fixtures import ensemble, shared_processes  # noqa: F401 (pytest finds them here)
