"""Programs that pass arguments to `connect` and to the client's methods."""

from __future__ import annotations

import trio

import coord
from tests.unit.recipes.arguments.scene import ACL, FromScene, program


@program(
    timeout=10.0,
    connect_timeout=2.0,
    start_timeout=5.0,
    read_only=False,
    default_acl=ACL,
    end_with_process=False,
    auth=[("digest", b"user:secret")],
    prefer=FromScene(lambda scene: [scene.hosts], example=["host:2181"]),
)
async def connect(scene, given):
    async with coord.connect(
        scene.hosts,
        timeout=given.timeout,
        connect_timeout=given.connect_timeout,
        start_timeout=given.start_timeout,
        read_only=given.read_only,
        default_acl=given.default_acl,
        end_with_process=given.end_with_process,
        auth=given.auth,
        prefer=given.prefer,
    ) as zk:
        await zk.create("/before")
        await scene.expire_session(zk)
        await zk.create("/after")
        scene.note(zk.session.timeout, await zk.who_am_i())


@program(scheme="digest", credentials=b"user:secret")
async def connect_with_auth(scene, given):
    async with coord.connect(scene.hosts, auth=[(given.scheme, given.credentials)]) as zk:
        await scene.expire_session(zk)
        scene.note(await zk.who_am_i())


@program(scheme="digest", credentials=b"user:secret")
async def add_auth(scene, given):
    await scene.zk.add_auth(given.scheme, given.credentials)
    await scene.expire_session(scene.zk)
    scene.note(await scene.zk.who_am_i())


@program(
    path="/a", data=b"x", acl=ACL, ephemeral=False, sequential=False, container=False, make_parents=False
)
async def create(scene, given):
    path = await scene.zk.create(
        given.path,
        given.data,
        acl=given.acl,
        ephemeral=given.ephemeral,
        sequential=given.sequential,
        container=given.container,
        make_parents=given.make_parents,
    )
    data, stat = await scene.zk.get(path)
    scene.note(path, data, stat.ephemeral_owner == scene.zk.session.id)


@program(ttl=50.0, path="/b/c", acl=ACL, deleted="/b/c")
async def create_and_delete(scene, given):
    await scene.zk.create("/a", ttl=given.ttl)
    await scene.zk.ensure_path(given.path, acl=given.acl)
    await scene.zk.delete_recursive(given.deleted)


@program(data=b"y", version=0, acl=ACL)
async def update(scene, given):
    await scene.zk.create("/a")
    await scene.zk.set("/a", given.data, version=given.version)
    await scene.zk.set_acl("/a", given.acl)
    await scene.note_data("/a")


@program(path="/a", linearizable=True, reads=[coord.GetData("/a")], size=2)
async def read(scene, given):
    await scene.zk.create("/a", b"x")
    await scene.zk.create("/b")
    data, _ = await scene.zk.get(given.path, linearizable=given.linearizable)
    scene.note(data)
    scene.note(len(await scene.zk.multi_read(given.reads)))
    scene.note([page async for page in scene.zk.children_pages("/", size=given.size)])


@program(path="/b", data=b"x", version=0)
async def transaction(scene, given):
    await scene.zk.create("/a")
    async with scene.zk.transaction() as writes:
        writes.create(given.path, given.data)
        writes.check("/a", given.version)
    await scene.note_data("/b")


@program(data_path="/a", path="/a", recursive=False)
async def watch(scene, given):
    await scene.zk.create("/a", b"x")
    async with scene.zk.watch_data(given.data_path) as states:
        scene.note((await states.receive()).data)
    async with scene.zk.add_watch(given.path, recursive=given.recursive) as events:
        await scene.zk.create("/a/child")
        event = await events.receive()
        scene.note(event.type, event.path)


@program(mark=b"x", marker="match")
async def janitor(scene, given):
    await scene.zk.create("/marked", b"x", ephemeral=True)
    await scene.zk.create("/matching", ephemeral=True)
    scene.zk.janitor.delete("/marked", mark=given.mark)
    scene.zk.janitor.delete_matching("/", given.marker)
    await trio.sleep(1)
