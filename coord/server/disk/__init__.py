"""A running server's use of its disk: what is written and when. `coord.storage` has the file formats.

Start with `writer` (group commit).

- Beside the writes: `maintenance` (snapshots and scrubbing), `free_space`, `disk_monitor`, `history_reader`.
- Under a memory limit: `state_saver`, `received_chunks`.
- Child processes: `background_process` runs `snapshot_from_log` and `reread_files`; see also `code_version`.
  `forked_process` streams the state from a fork.
"""
