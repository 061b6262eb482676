"""Generates `coord/blocking.pyi`. Start with `generator`."""
