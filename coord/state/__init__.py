"""The replicated state of an ensemble: znodes, sessions, ACLs and quotas. Sans-I/O.

Start with `machine`, whose `Machine.apply` executes one log entry. `writes` implements the write operations
on the `tree`, and `reads` answers reads without the log. `snapshot_codec` serializes the state, and
`frozen_state` does so while it changes. `feature_levels` versions its behavior. `watches` and the expiry
queue in `sessions` belong to a single member, and are not replicated.
"""
