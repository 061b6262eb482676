"""A rollback continues in an epoch from the clock, so that its zxids exceed those of the lost history."""

from __future__ import annotations

import re
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

import coord
from coord.__main__ import main
from coord.config.loading import load_config
from coord.limits import EPOCHS_SKIPPED, RAISED_TOKEN_MAX
from coord.server.startup.saved_membership import SavedMembership
from coord.storage import metadata_files
from coord.testing import embedded_server
from coord.tools.server_queries import members
from coord.wire.records import CreateSessionRequest, Op
from coord.zab.clock_epochs import epoch_at, start_of
from tests.integration.cli.recorder import Recorder
from tests.support.servers import free_port
from tests.support.waiting import until
from tests.unit.operating.backups import MEMBERS, a_backup, zoo_cfg
from tests.unit.operating.command_clock import NOW, Clock, clock_fixture  # noqa: F401 (a fixture)
from tests.unit.state.applier import Applier

TOKEN = "chosen by the user"


def state_in(epoch: int) -> Applier:
    state = Applier(zxid=epoch << 32)
    state.create("/kept")
    return state


def restore(directory: Path, state: Applier, my_id: int = 0, *options: str) -> Path:
    """Restore a backup of the state, and return the dataDir."""
    directory.mkdir(exist_ok=True)
    a_backup(directory / "backup", state)
    arguments = [str(directory / "backup"), zoo_cfg(directory, my_id), "--token", TOKEN, *options]
    assert main(["restore", *arguments]) == 0
    return directory / str(my_id)


def accepted_epoch(data_dir: Path) -> int:
    return metadata_files.load_epochs(data_dir / "coord").accepted


async def next_token(data_dir: Path) -> int:
    async with embedded_server(data_dir=data_dir) as server, coord.connect(server.connect_string) as zk:
        return (await zk.create_with_stat("/token-", sequential=True))[1].czxid


@pytest.mark.sampled
@pytest.mark.parametrize("epoch", [5, NOW - 1000, NOW - 1, NOW, NOW + 10])
async def test_a_backup_that_is_restored_twice_repeats_no_token(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str], epoch: int
) -> None:
    first = await next_token(restore(tmp_path / "first", state_in(epoch)))
    second = await next_token(restore(tmp_path / "second", state_in(epoch)))
    assert epoch < first >> 32 < second >> 32 < epoch_at(clock.seconds)
    assert "warning" not in capsys.readouterr().err


@pytest.mark.slow
async def test_a_salvage_exceeds_the_tokens_of_an_earlier_restore(tmp_path: Path, clock: Clock) -> None:
    await next_token(tmp_path / "0")
    restored = await next_token(restore(tmp_path / "restored", state_in(5)))
    assert main(["salvage", zoo_cfg(tmp_path), "--write"]) == 0
    assert await next_token(tmp_path / "0") > restored


@pytest.mark.parametrize(
    ("epoch", "clock_epoch"),
    [(5, epoch_at(0)), (5, 1 << 31), (NOW, NOW - 3600)],
    ids=["never set", "after 2060", "behind the state"],
)
def test_a_wrong_clock_is_reported_and_epochs_are_skipped_instead(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str], epoch: int, clock_epoch: int
) -> None:
    clock.seconds = start_of(clock_epoch)
    assert accepted_epoch(restore(tmp_path, state_in(epoch))) == epoch + 1 + EPOCHS_SKIPPED
    assert "coord restore: warning: this machine's clock" in capsys.readouterr().err
    assert clock.seconds == start_of(clock_epoch), "the command does not wait for a wrong clock"


@pytest.mark.parametrize("clock_epoch", [epoch_at(0), NOW], ids=["never set", "correct"])
@pytest.mark.parametrize("command", ["restore", "salvage"])
async def test_tokens_exceed_the_one_that_the_operator_names(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str], command: str, clock_epoch: int
) -> None:
    highest = NOW + 14_400 << 32 | 77  # granted after a restore whose clock was two hours ahead
    option = f"--raise-tokens-above={highest}"
    clock.seconds = start_of(clock_epoch)
    if command == "restore":
        restore(tmp_path, state_in(5), 0, option)
    else:
        await next_token(tmp_path / "0")
        assert main(["salvage", zoo_cfg(tmp_path), "--write", option]) == 0
    out, err = capsys.readouterr()
    assert (
        highest <= int(re.search(r"fencing tokens: above (\d+)", out)[1]) < await next_token(tmp_path / "0")
    )
    assert "a later restore or salvage needs --raise-tokens-above" in out
    assert (err, clock.seconds) == ("", start_of(clock_epoch))


def test_a_low_token_does_not_lower_the_epoch(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    assert accepted_epoch(restore(tmp_path, state_in(5), 0, "--raise-tokens-above=0x700000001")) == NOW
    assert "ahead of the clock" not in capsys.readouterr().out


@pytest.mark.parametrize("text", ["2.6e17", "-1", "", "1_000", str(RAISED_TOKEN_MAX + 1)])
def test_an_invalid_token_is_refused_before_anything_is_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str
) -> None:
    with pytest.raises(SystemExit, match="2"):
        restore(tmp_path, state_in(5), 0, f"--raise-tokens-above={text}")
    assert "expected a fencing token" in capsys.readouterr().err
    assert not (tmp_path / "0/coord").exists()


def test_the_other_members_get_the_highest_token_too(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    a_backup(tmp_path / "backup")
    assert main(["restore", str(tmp_path / "backup"), zoo_cfg(tmp_path, 1), "--raise-tokens-above=99"]) == 0
    assert " --raise-tokens-above 99 --token " in capsys.readouterr().out


def test_a_restore_shows_its_clock_and_says_that_tokens_are_large(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    clock.seconds = datetime(2037, 1, 2, tzinfo=UTC).timestamp()
    restore(tmp_path, state_in(5))
    out = capsys.readouterr().out
    assert "clock, which shows 2037-01-02 00:00:00 UTC" in out
    assert "exceed 2^53" in out


def test_small_tokens_get_no_note_on_precision(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    clock.seconds = 0
    restore(tmp_path, state_in(5))
    out, err = capsys.readouterr()
    assert "2^53" not in out
    assert "--raise-tokens-above" in err


async def test_inspect_prints_the_highest_token_even_if_the_log_is_gone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    token = await next_token(tmp_path)
    shutil.rmtree(tmp_path / "coord/log")
    main(["inspect", str(tmp_path)])
    assert f"highest possible fencing token: {token | 0xFFFF_FFFF}\n" in capsys.readouterr().out


def test_new_sessions_do_not_get_the_ids_of_restored_ones(tmp_path: Path, clock: Clock) -> None:
    """A session id has only the low 23 bits of its epoch, which repeat every 48 days."""
    state = state_in(NOW - 1000)
    state.apply(Op.CREATE_SESSION, CreateSessionRequest(500).encode(), 1 << 56 | (NOW + 1) % 2**23 << 32 | 2)
    assert accepted_epoch(restore(tmp_path, state)) == NOW + 1


@pytest.mark.parametrize("epoch", [5, NOW - 1000])
async def test_an_idle_server_is_ahead_of_the_clients_of_the_lost_history(
    tmp_path: Path, clock: Clock, epoch: int
) -> None:
    """A server refuses a client that has seen a later zxid, and no other client may come to write."""
    async with embedded_server(data_dir=restore(tmp_path, state_in(epoch))) as server:
        machine = server.server.replica.machine
        await until(lambda: machine.zxid >> 32 > NOW, "the server writes an entry in its own epoch")


def test_a_salvage_forgets_what_the_disk_knew_of_the_old_ensemble(tmp_path: Path, clock: Clock) -> None:
    coord_dir = restore(tmp_path, state_in(5)) / "coord"
    for name in ("former", "recovering"):
        (coord_dir / name).touch()
    assert main(["salvage", zoo_cfg(tmp_path), "--write"]) == 0
    assert not {"former", "recovering"} & {path.name for path in coord_dir.iterdir()}


async def test_the_list_of_members_has_room_for_a_large_zxid(tmp_path: Path, clock: Clock) -> None:
    async with embedded_server(data_dir=restore(tmp_path, state_in(NOW))) as server:
        listed = Recorder()
        await members(f"{server.connect_string},127.0.0.1:{free_port()}", listed)
    serving, silent = map(str, listed.lines)
    assert serving.index("clients") == silent.index("clients")


def test_a_restore_says_when_the_voters_are_not_those_of_zoo_cfg(
    tmp_path: Path, clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    """The ensemble had grown after the backup, and the machine has kept the saved member list."""
    config = load_config(Path(zoo_cfg(tmp_path, 1)), lambda note: None)
    SavedMembership(config, is_new=True).save(f"{MEMBERS}server.4=127.0.0.1:4:14;1\nversion=500000009")
    restore(tmp_path, state_in(5), 1)
    assert f"1, 2, 3, 4\nThese voters are from {config.members_file}." in capsys.readouterr().out
