"""Gives a user who has no home directory, such as nobody, one for a bare ``local:``."""

import sys
from types import SimpleNamespace


def provide_home_directory(monkeypatch, directory):
    if sys.platform != "win32":  # every user of Windows has a profile
        monkeypatch.setattr("pwd.getpwuid", lambda _: SimpleNamespace(pw_dir=str(directory)))
