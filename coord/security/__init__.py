"""TLS and SASL, for both servers and clients.

For TLS, start with `tls_settings` and `tls_context`. `tls_layer` encrypts a connection, and `tls_stream` runs
it on a trio stream. For SASL, start with `sasl_settings` and `sasl_mechanisms`.
"""
