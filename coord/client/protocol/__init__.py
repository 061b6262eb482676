"""The client's side of the ZooKeeper protocol, as plain state without I/O.

Start with `session`. It uses the data types in `calls`, the timing rules in `lease` and `liveness`, and
`watch_table`. `sasl` and `credential_check` extend its handshake, and `requests` validates the caller's
arguments.
"""
