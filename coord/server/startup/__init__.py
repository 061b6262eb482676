"""Decides whether a server may start from its disk, and whether it keeps its vote.

Start with `recovery`, whose `recover` calls the other modules in this order:

1. `data_volume` and `log_volume`: the volumes are mounted, and are not swapped.
2. `disk_owner`: no other server runs on the disk, and the disk belongs to this member.
3. `recovery` loads the snapshot, and reads the log with `stored_batches`. The files are whole.
4. `saved_membership`: the disk is not from a time when this member was the only voter.
5. `migration_checks`: ZooKeeper's files have been migrated, and have not changed since. That they have been
   migrated is checked as soon as the directories are locked.
6. `restored_backup`: neither directory was restored from a backup.
7. `recovering_voter`: a member that has failed step 3, 4 or 6 has no vote until it has caught up.

Three modules keep further evidence between two runs. `migration_record` prevents a second migration after a
lost disk, `stale_copy` records the end of the log at a stop, and `former_addresses` has the addresses from
before a move. `docs/design/storage.md` lists each situation with its outcome ("How the checks combine").
"""
