"""Files on disk, read and written synchronously. Payloads are opaque bytes.

- `files`: errors, durable replacement of a file, the lock on a data directory
- `log_interface`: the interface of a log, and the order of zxids
- `segments`: the format of a log segment, and how to read it after a crash
- `appender`: writes the newest segment
- `log`: the log: a sequence of segments
- `memory_log`: a log in memory, for embedded servers and simulations
- `damaged_log`: rescues the readable part of a damaged log
- `snapshots`: the whole state in one file
- `checked_line`: small files of one line with a checksum, used by the following
- `epochs`: the epochs that a member has promised
- `expected_end`: how far snapshot and log must reach
- `lineage_files`: the epochs of the whole history, and the commit watermark
- `disk_owner`: which server the disk belongs to
- `disk_starts`: the starts of this member, and of others, to detect a restored backup
"""
