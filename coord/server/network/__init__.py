"""The server's sockets: connections from clients, and connections between members.

Start with `selector`, the loop that watches the sockets.

- Clients: `client_sockets`, `client_tls` for encryption, and `shared_ports` for read replicas.
- Members: `member_network` manages the connections. It uses `handshake`, `member_connections`,
  `member_addresses`, `member_names`, `member_sockets`, `member_tls`, `member_warnings` and `connection_log`.
"""
