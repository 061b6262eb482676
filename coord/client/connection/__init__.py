"""The client's I/O layer, which connects the sans-I/O session of `coord.client.protocol` to a server.

Start with `connector`. `hosts` parses connection strings, `host_resolver` resolves their names, and
`host_provider` chooses the server, with the help of `last_known_addresses` if a lookup fails. `transport`,
`direct_read` and `tls` move the bytes. `probes`, `outage`, `diagnosis` and `tls_errors` explain failed
connections.
`session_guard` cancels code before its session can expire. `session_handoff` keeps two clients from using one
session. `mover` returns a session to a preferred server, and `tickets` prepares a login with Kerberos.
`stream_opener` tells test servers which connections belong to a client.
"""
