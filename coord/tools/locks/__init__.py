"""The commands on locks, semaphores and elections.

Start with `contenders`, which decides who holds a lock and who waits. `search` reads the znodes, `listing`
prints them, and `release` frees a stuck lock.
"""
