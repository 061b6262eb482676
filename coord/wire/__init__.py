"""Encoders and decoders for the client protocol, the transaction log and messages between members. Sans-I/O.

For the client protocol, start with `records`, which defines every request and reply. It builds on `jute` (the
primitive types) and `frames` (length prefixes). `fast_server` and `fast_client` are hand-written fast paths
for the most frequent records. `paths` validates znode paths, `digest_ids` hashes passwords,
`handshake` identifies servers, and `server_status` parses the output of `srvr` and `mntr`.

For replication, start with `peer_messages`. `peer_codec` encodes these messages, and `log_entry` encodes the
records of the log.
"""
