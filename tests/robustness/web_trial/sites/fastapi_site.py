"""Combines the programs of the FastAPI page into one application."""

import exports
import leader
from fastapi.responses import StreamingResponse

from tests.robustness.web_trial.sites import instruments

shop = exports.app
shop.router.lifespan_context = leader.app_lifespan


@shop.get("/careless/{report}")
def careless(report: int):
    return StreamingResponse(instruments.locked_rows(report))


async def app(scope, receive, send):
    if scope["type"] == "lifespan":
        instruments.start_worker()
    else:
        instruments.record(scope["query_string"].decode())
    await shop(scope, receive, send)
