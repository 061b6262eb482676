"""What a client reports when the server lacks memory for a write."""

import pickle

import pytest

import coord
from coord.console.errors import to_api_error
from tests.support.full_servers import EXHAUSTED, FULL, fillable_server


async def create(zk):
    await zk.create("/new")


async def commit(zk):
    async with zk.transaction() as transaction:
        transaction.create("/new")


@pytest.mark.parametrize("write", [create, commit])
@pytest.mark.parametrize("share", [FULL, EXHAUSTED])
async def test_a_refused_write_names_the_memory(write, share):
    async with fillable_server() as server, coord.connect(server.hosts) as zk:
        server.use(share)
        with pytest.raises(coord.QuotaExceeded, match=r"server's memory.*delete data") as raised:
            await write(zk)
    error = raised.value
    assert ("restart" in str(error)) == (share == EXHAUSTED)
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), copy.detail) == (coord.QuotaExceeded, str(error), error.detail)
    assert str(to_api_error(error)) == error.detail
