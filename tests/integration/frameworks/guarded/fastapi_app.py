"""A FastAPI application without a lifespan."""

import asyncio

from fastapi import FastAPI

from coord.aio import LazyClient, with_lock
from tests.integration.frameworks.guarded.work import SERVER, charge

app = FastAPI()
zk = LazyClient(SERVER)


@app.get("/pay/{order}")
@with_lock(zk, "/orders/{order}")
async def pay(order: int):
    return await asyncio.to_thread(charge, order)
