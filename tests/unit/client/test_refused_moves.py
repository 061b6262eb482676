"""A preferred server that refuses the client's credentials costs neither the session nor a request."""

from __future__ import annotations

import logging
from dataclasses import replace

import pytest
import trio

import coord
from coord import AuthFailed, SessionState
from coord.security.sasl_settings import SaslSettings
from recipes import Lock
from tests.support.waiting import until
from tests.unit.client.test_prefer import Disconnects, open_scene

USERS = SaslSettings(users={"bob": "secret"})
SASL = {"sasl": ("bob", "secret")}
DIGEST = {"auth": [("digest", "bob:secret")]}

refusals = pytest.mark.parametrize(
    ("options", "mistake"),
    [
        pytest.param(SASL, {"sasl": SaslSettings(users={"bob": "typo"})}, id="password"),
        pytest.param(DIGEST, {"digest_enabled": False}, id="scheme"),
        pytest.param(DIGEST, {"enforced_schemes": frozenset({"sasl"})}, id="other scheme required"),
        pytest.param({}, {"enforced_schemes": frozenset({"sasl"})}, id="no credentials"),
    ],
)


async def restart_with(member, config):
    await member.kill()
    member.config = config
    await member.start()


def warnings_in(caplog):
    records = [record for record in caplog.records if record.name == "coord.client"]
    return [record.getMessage() for record in records if record.levelno >= logging.WARNING]


@pytest.mark.slow
@refusals
async def test_a_refused_move_returns_and_backs_off(options, mistake, caplog):
    observer = Disconnects()
    async with open_scene(sasl=USERS) as scene:
        correct = scene.near.config
        await restart_with(scene.near, replace(correct, **mistake))
        async with scene.displaced(observer=observer, **options) as zk, Lock(zk, "/lock") as grant:
            session_id = zk.session.id
            await observer.first.wait()
            await zk.create("/written-during-the-move")
            (warning,) = warnings_in(caplog)
            assert warning.startswith(f"could not move to the preferred server {scene.near.connect_string}")
            await scene.stays(zk)
            assert zk.session.server == scene.far.connect_string
            await until(lambda: len(warnings_in(caplog)) == 2, interval=1)
            assert "in 60 s" in warning
            assert "in 120 s" in warnings_in(caplog)[1]
            await restart_with(scene.near, correct)
            await trio.sleep(120)
            await scene.returned(zk)
            assert zk.session.id == session_id
            assert not grant.lost


async def test_a_failover_avoids_a_server_that_has_refused_a_move(caplog):
    async with open_scene(sasl=USERS) as scene:
        near = scene.near.connect_string
        await restart_with(scene.near, replace(scene.near.config, digest_enabled=False))
        scene.near.partition()
        async with coord.connect(scene.ensemble.connect_string, prefer=near, **DIGEST) as zk:
            session_id = zk.session.id
            scene.near.heal()
            await until(lambda: "could not move" in caplog.text, interval=0.25)
            await zk.exists("/")
            scene.ensemble.drop_connections()
            await zk.exists("/")
            assert zk.session.id == session_id


@pytest.mark.slow
@refusals
async def test_closing_during_a_refused_move_closes_the_session(options, mistake):
    observer = Disconnects()
    async with open_scene(sasl=USERS) as scene:
        await restart_with(scene.near, replace(scene.near.config, **mistake))
        async with scene.displaced(observer=observer, **options) as zk:
            session_id = zk.session.id
            await observer.first.wait()
        assert session_id not in scene.ensemble.sessions()


@pytest.mark.slow
@refusals
async def test_a_refusal_after_a_move_ends_the_client_and_names_the_cause(options, mistake):
    async with open_scene(sasl=USERS) as scene, scene.displaced(**options) as zk:
        await scene.returned(zk)
        with (
            zk.watch() as watch,
            zk.session.guard(coord.Loss.EXPIRED) as guard,
            trio.CancelScope(shield=True),
        ):
            await zk.exists("/a", watch=watch)
            zk.set_hosts(scene.near.connect_string)
            await restart_with(scene.near, replace(scene.near.config, **mistake))
            await zk.session.state.wait_value(SessionState.AUTH_FAILED)
            assert guard.reason == "the server has refused the client's credentials"
            with pytest.raises(coord.SessionExpired, match="refused the client's credentials") as raised:
                await watch.wait()
            assert "has expired" not in str(raised.value)
        with pytest.raises(AuthFailed):
            await zk.exists("/a")


@pytest.mark.slow
@pytest.mark.parametrize("options", [SASL, DIGEST])
async def test_a_move_keeps_identities_and_delivers_missed_events(options):
    observer = Disconnects()
    async with (
        open_scene(sasl=USERS) as scene,
        scene.displaced(observer=observer, **options) as zk,
        coord.connect(scene.far.connect_string) as writer,
    ):
        identities = await zk.who_am_i()
        await zk.create("/a")
        with zk.watch() as watch:
            await zk.get("/a", watch=watch)
            await observer.first.wait()
            scene.near.partition()
            await writer.set("/a", b"missed")
            scene.near.heal()
            assert (await watch.wait()).path == "/a"
        await scene.returned(zk)
        assert await zk.who_am_i() == identities


@pytest.mark.slow
async def test_a_move_is_not_logged_as_a_lost_connection(caplog):
    caplog.set_level(logging.INFO, "coord.client")
    async with open_scene() as scene, scene.displaced() as zk:
        await scene.returned(zk)
        assert f"moving to {scene.near.connect_string}" in caplog.text
        assert "connection lost" not in caplog.text
        await scene.near.kill()
        await until(lambda: "connection lost" in caplog.text)
