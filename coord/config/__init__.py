"""The server's configuration: reads zoo.cfg and Java options into an immutable `Config`.

Start with `settings` (`Config`), `loading` (the order of reading) and `keys` (the table of zoo.cfg keys).
`properties` splits the file into lines, `key_parser` applies the table to them, and `values` converts single
values. Keys that depend on each other are combined by `client_ports`, `tls_keys`, `authentication` and
`admin`. `security_keys` and `ignored_settings` make sure that a mistake in a security setting never silently
weakens a server's security; they compare values with `strictness` and `effective_values`. `member_ports`
requires members to authenticate if clients must.
"""

from coord.config.settings import Config
from coord.config.values import Member

__all__ = ["Config", "Member"]
