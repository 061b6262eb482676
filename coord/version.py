"""The version of coord. The build reads it from this file, so it does not depend on Git tags.

`local:` starts the newest version that has served a data directory. Increase the version with every new
feature level or disk format, so that two builds with the same version can read each other's data.
"""

__version__ = "0.2.0"
