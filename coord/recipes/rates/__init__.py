"""The parts of `RateLimiter` and `MultiRateLimiter`. docs/design/rate_limiters.md has the reasons.

`permit_log` enforces a limit, and `tickets` takes turns with other processes. `calls` has a client's state.
A `dispatcher` serves concurrent calls together, in a `batch` whose `selection` decides who gets permits.
"""
