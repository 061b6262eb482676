"""The parts of `RateLimiter`: `permit_log` enforces the limit, and `dispatcher` serves a process's calls."""
