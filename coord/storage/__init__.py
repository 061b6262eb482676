"""The file formats of a server. All I/O is synchronous, and payloads are opaque bytes.

Start with `metadata_files`, which shows what a data directory contains. `coord.server.disk` decides what to
write and when.

- `log`, `segments`: the write-ahead log, and the format of its files
- `damaged_log`: rescues the readable part of a damaged log
- `snapshots`, `backup_file`: the complete state in one file
- `unfinished`: makes the offline commands atomic
- `files`, `permissions`: errors, atomic replacement, the directory lock, file owners and modes
- `zookeeper`: Apache ZooKeeper's own files, for migration
"""
