"""The primitives that the recipes share. To understand a lock, read `contender_queue` and then `grant`.

`acquire`, `reentrancy`, `timeouts` and `attempts` surround an acquisition.
`fence` protects a holder's writes.
`kept_node` is the basis of the recipes for group membership.
"""
