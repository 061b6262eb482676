"""What an operator does through `Topics`. Start with `operations`.

`inspection` makes the reports, with the `diagnoses` of offline partitions. `leader_balance`, `plan_execution`
and `pending_moves` move replicas, and `unclean_election` repairs a partition. `recovery` rebuilds lost
metadata from `inventories`. `size_limits` bounds a topic's record.
"""
