"""The differences between operating systems. Other modules call these functions, and do not ask which system
they run on.

Each module here is one subject. It lists its names, and imports them from `posix` or `windows`. Start with
docs/design/systems.md.
"""

import sys


def why_unavailable(feature: str) -> str:
    """Return the sentence with which a feature that needs a POSIX system refuses, or "" on such a system."""
    if sys.platform == "win32":
        return f"{feature} is not available on Windows; use Linux for it, for example in WSL"
    return ""
