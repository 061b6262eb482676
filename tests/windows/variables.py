"""The environment variables with which `make test-windows` describes its run to the tests."""

DISPOSABLE_PROFILE = "COORD_TEST_DISPOSABLE_PROFILE"
"""This is set if the user's profile exists only for this run."""

EXPORT_DIRECTORY = "COORD_TEST_EXPORT_DIRECTORY"
"""Linux opens each data directory that the tests leave in this directory."""
