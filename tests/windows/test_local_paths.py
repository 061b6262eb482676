"""The directories that ``local:`` accepts and refuses on Windows."""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from coord import blocking
from tests.windows.local_servers import clients_file
from tests.windows.programs import python, run

# The share is on this machine, so that even a mistake in coord cannot reach the network.
UNC_PATHS = [
    r"\\127.0.0.1\share\data",
    "//127.0.0.1/share/data",
    r"\\?\UNC\127.0.0.1\share\data",
]

WITHOUT_ACCESS = """
    import os, socket, sys
    import coord
    from coord import blocking

    def forbid(owner, name):
        original = getattr(owner, name)

        def checked(*arguments, **options):
            if "127.0.0.1" in repr(arguments):
                sys.exit(f"{name} was called with {arguments}")
            return original(*arguments, **options)

        setattr(owner, name, checked)

    for name in ("stat", "lstat", "open", "mkdir", "listdir", "scandir", "access", "readlink"):
        forbid(os, name)
    for name in ("realpath", "isdir", "exists"):
        forbid(os.path, name)
    forbid(socket, "getaddrinfo")

    def audit(event, arguments):
        if event in ("open", "ctypes.call_function", "subprocess.Popen") and "127.0.0.1" in repr(arguments):
            sys.exit(f"{event} was called with {arguments}")

    sys.addaudithook(audit)
    try:
        blocking.connect(sys.argv[1])
    except coord.BadArguments as error:
        print(error)
"""


@pytest.mark.parametrize("directory", ["/data", r"\data", "C:data", "C:", "/data#/chroot"])
def test_a_path_that_depends_on_the_current_drive_is_refused(directory):
    with pytest.raises(coord.BadArguments, match="drive"):
        coord.connect(f"local:{directory}")


@pytest.mark.parametrize("directory", [Path("/data"), Path("C:data")], ids=str)
def test_a_path_object_that_depends_on_the_current_drive_is_refused(directory):
    with pytest.raises(coord.BadArguments, match="drive"):
        coord.connect(directory)


@pytest.mark.parametrize("directory", UNC_PATHS)
def test_a_unc_path_is_refused_before_any_access(directory):
    assert "network" in run(*python(WITHOUT_ACCESS, f"local:{directory}")).stdout


def test_all_spellings_of_a_directory_reach_one_server(local_directory, monkeypatch):
    monkeypatch.chdir(local_directory.parent)
    name = local_directory.name
    spellings = [
        f"local:{local_directory}",
        f"local:{local_directory}\\",
        f"local:{local_directory.as_posix()}",
        f"local:{str(local_directory).lower()}",
        f"local:{str(local_directory).upper()}",
        f"local:./{name}",
        f"local:.\\{name}",
        f"local:..\\{local_directory.parent.name}\\{name}",
        Path(name),
    ]
    with blocking.connect(local_directory) as first:
        first.create("/chroot/mine", ephemeral=True, make_parents=True)
        for hosts in spellings:
            with blocking.connect(hosts) as zk:
                assert zk.exists("/chroot/mine"), hosts
        with blocking.connect(f"local:{local_directory}#/chroot") as zk:
            assert zk.children("/") == ["mine"]


def test_a_directory_may_have_any_unicode_name(local_directory):
    directory = local_directory / "größe 東京"
    with blocking.connect(directory) as zk:
        assert zk.exists("/")
        assert clients_file(directory).exists()


@pytest.mark.parametrize("hosts", ["local:", "local:~/data", r"local:~\data"])
def test_the_profile_is_accepted_whatever_the_environment_says(hosts, monkeypatch, tmp_path):
    """The client is never entered, so no server starts in the profile."""
    expected = coord.connect(hosts).hosts
    monkeypatch.setenv("USERPROFILE", str(tmp_path))
    assert coord.connect(hosts).hosts == expected
    assert str(tmp_path) not in expected
