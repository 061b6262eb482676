"""The implementations for Windows. Each function does what the docstring of its namesake in `posix` says, and
its own docstring has only the differences. `api`, `accounts` and `tcp_table` serve the other modules."""
