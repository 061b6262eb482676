"""What the public primitives add to the internal classes. `tests/conformance` runs them under faults."""

import pytest
import trio

import coord
from recipes import ContenderQueue, EphemeralNode, Grant
from tests.support.waiting import until


async def test_updated_data_is_restored_after_a_deletion(zk):
    async with EphemeralNode(zk, "/a/node", b"old").keep() as node:
        await node.update(b"new")
        await zk.delete(node.path)
        await until(lambda: zk.exists(node.path))
        assert (await zk.get(node.path))[0] == b"new"
    assert (await zk.exists(node.path), node.present.value) == (None, False)


@pytest.mark.slow
async def test_a_path_with_another_owner_raises_node_exists_and_stays(zk):
    await zk.create("/persistent")
    async with EphemeralNode(zk, "/kept").keep():
        for path in ("/persistent", "/kept"):
            with pytest.raises(coord.NodeExists, match="another owner"):
                async with EphemeralNode(zk, path).keep():
                    pytest.fail("the block was entered")
            assert await zk.exists(path)


async def test_a_node_is_usable_only_inside_its_one_block(zk):
    node = EphemeralNode(zk, "/node")
    with pytest.raises(RuntimeError, match="inside the block"):
        await node.update(b"early")
    async with node.keep():
        with pytest.raises(TypeError):
            await node.update(7)
    with pytest.raises(trio.ClosedResourceError):
        await node.update(b"late")
    with pytest.raises(RuntimeError, match="only once"):
        async with node.keep():
            pytest.fail("the block was entered")


async def test_only_shared_contenders_are_at_the_front_together(zk):
    def acquire(**options):
        return ContenderQueue(zk, "/queue").acquire(wait=False, **options)

    async with acquire(shared=True, data=b"1") as grant, acquire(shared=True, data=b"2"):
        assert isinstance(grant, Grant)
        assert [each.data for each in await ContenderQueue(zk, "/queue").contenders()] == [b"1", b"2"]
        with pytest.raises(trio.WouldBlock):
            async with acquire():
                pytest.fail("the block was entered")
