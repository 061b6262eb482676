"""The stored formats of scheduled jobs, which the scheduler plugins write and `coord jobs` reads."""
