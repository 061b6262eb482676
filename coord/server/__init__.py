"""The I/O layer of a server: it connects a sans-I/O replica (`coord.replica`) to the network, the disk and
the clocks.

Start with `server`, which runs the event loop. `supervisor` restarts it after a disk failure, `timers` has
its periodic tasks, and `environment` is what tests replace. `network` has the sockets. `startup` decides
whether the server may start from its disk, `disk` decides what to write and when, and `member_checks` detects
a stale, copied or moved disk. `memory_meter` and `spare_memory` measure and divide the memory.
"""
