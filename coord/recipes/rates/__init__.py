"""The parts of `RateLimiter` and `MultiRateLimiter`. docs/design/rate_limiters.md has the reasons.

`permit_log` enforces a limit in `znodes` with a `layout`, and `tickets` reserve permits for blocked `calls`.
A `dispatcher` serves concurrent calls together, in `rounds` whose `selection` decides who gets permits.
"""
