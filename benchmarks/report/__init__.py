"""Generates the tables in the manual from stored benchmark results. Start with `__main__`."""
