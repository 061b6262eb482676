"""The work of the controller's loop. Start with `partition_leaders`.

`partition_leaders`, `reassignments`, `topic_deletion` and `controller_requests` each do one kind of work.
`standby` keeps the topic cache between terms. `decision_log` and `partition_counts` report.
"""
