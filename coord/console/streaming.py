"""Streaming responses for the web console, and the progress reports of long writes.

A handler receives an `Emit` function and calls it for each JSON object. The objects are sent as
newline-delimited JSON or as server-sent events.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Final

import trio
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from coord import Watch
from coord.console.errors import to_api_error
from coord.internal.tasks import background_task
from coord.tools.results import Note, Result
from coord.tools.subtrees.importer import ImportResult
from coord.web.disconnects import cancel_on_disconnect

Emit = Callable[[dict[str, Any] | bytes], Awaitable[None]]
"""Sends one object, or lines that are already encoded. It waits if the browser reads slowly."""

NDJSON: Final = "application/x-ndjson"
EVENT_STREAM: Final = "text/event-stream"


def encode_event(event: dict[str, Any], content_type: str) -> bytes:
    text = json.dumps(event)
    return (f"data: {text}\n\n" if content_type.startswith(EVENT_STREAM) else f"{text}\n").encode()


class StreamedResponse(Response):
    """Streams what `write` emits, until `write` returns. `write` is cancelled if the browser disconnects.

    An expected error is sent as the last object, because the HTTP status has already been sent.
    """

    def __init__(self, write: Callable[[Emit], Awaitable[None]], media_type: str = NDJSON) -> None:
        super().__init__(media_type=media_type, headers={"cache-control": "no-store"})
        del self.headers["content-length"]
        self._write = write

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        send_lock = trio.Lock()

        async def emit(event: dict[str, Any] | bytes) -> None:
            if isinstance(event, dict):
                event = encode_event(event, self.headers["content-type"])
            async with send_lock:  # several tasks may emit at once
                await send({"type": "http.response.body", "body": event, "more_body": True})

        await send({"type": "http.response.start", "status": 200, "headers": self.raw_headers})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cancel_on_disconnect, receive, nursery.cancel_scope)
            try:
                await self._write(emit)
            except Exception as error:
                api_error = to_api_error(error)
                if api_error is None:
                    raise
                await emit(api_error.json())
            nursery.cancel_scope.cancel(reason="the response is complete")
        await send({"type": "http.response.body", "body": b"", "more_body": False})


REPORT_INTERVAL_SECONDS: Final = 0.4


class Progress:
    """The output for a subtree operation from `coord.tools`. It keeps only the notes and the progress."""

    def __init__(self) -> None:
        self.notes: list[str] = []
        self.facts: dict[str, object] = {}
        """What each report says besides the progress, such as the counts of a finished import."""
        self._label = ""
        self._total: int | None = None
        self._done = 0
        self._step_started = trio.Event()

    def __call__(self, result: Result) -> None:
        if isinstance(result, Note):
            self.notes.append(result.content)
        elif isinstance(result, ImportResult):
            self.facts["imported"] = result.json()

    @contextmanager
    def progress(self, label: str, total: int | None = None) -> Iterator[Callable[[int], object]]:
        self._label = label
        self._total = total
        self._done = 0
        self._step_started.set()
        yield self._advance

    def _advance(self, count: int) -> None:
        self._done += count

    async def drain(self) -> None:
        await trio.lowlevel.checkpoint()

    async def report_watch(self, watch: Watch, path: str, *, children: bool = False) -> None:
        """Do nothing, because the console's operations set no watches."""

    async def next_report(self) -> dict[str, object]:
        """Return the progress after `REPORT_INTERVAL_SECONDS`, or as soon as another step starts."""
        with trio.move_on_after(REPORT_INTERVAL_SECONDS):
            await self._step_started.wait()
        self._step_started = trio.Event()
        return self.report()

    def report(self) -> dict[str, object]:
        return {"doing": self._label, "done": self._done, "total": self._total, **self.facts}


@asynccontextmanager
async def reporting_progress(emit: Emit) -> AsyncIterator[Progress]:
    """Yield a `Progress`, and emit its state periodically while the block runs. A last report follows, also
    after an error, so that the browser can say how far the operation got."""
    progress = Progress()

    async def report() -> None:
        while True:
            await emit(await progress.next_report())

    async def report_end() -> None:
        last = progress.report()
        if last["doing"]:
            await emit(last)

    try:
        async with background_task(report):
            yield progress
    except Exception:
        await report_end()
        raise
    await report_end()
