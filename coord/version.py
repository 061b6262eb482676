"""The version of coord. The build reads it from this file, so it does not depend on Git tags.

A client that connects to `local:` starts the newest version of coord that has served that data directory.
Increase the version with every new feature level (the semantics of log entries) or disk format, so that two
builds with the same version can read each other's data.
"""

__version__ = "0.17.0.dev1"
