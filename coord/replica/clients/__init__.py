"""The client side of a replica: connections, sessions, and the path of their requests. Sans-I/O.

Start with `connection`, which serves one client, and `context`, the state that all connections share.
`handshake` opens sessions, `session_tracker` expires them, `request_router` passes writes to the leader, and
`scheduler` divides the server's time among the clients. `shutdown` ends a connection when the server stops.
"""
