"""The server's use of its disk: what is written and when. `coord.storage` has the file formats.

Start with `recovery` (startup) and `writer` (group commit).

- Checks at startup: `disk_owner`, `recovering_voter`, `restored_backup`, `saved_membership`,
  `migration_checks` with `migration_record`.
- While serving: `maintenance` (snapshots and scrubbing), `free_space`, `history_reader`.
- Under a memory limit: `spare_memory`, `state_saver`, `received_chunks`.
- Child processes: `background_process` runs `snapshot_from_log` and `reread_files`; see also `code_version`.
"""
