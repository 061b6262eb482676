"""Extracts the web applications from the manual, and says how to serve them.

A row lock and a fencing token would prevent a double charge even if coord's lock did nothing. A run without
kills and outages therefore removes both from the programs. It also lengthens their timeouts, so that it can
require a successful answer to every request on a busy machine.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from tests.repository.docs.documents import ROOT, blocks

SITES: Final = "tests.robustness.web_trial.sites"
WORKERS: Final = 2
GUNICORN_THREADS: Final = 4


class Edit(NamedTuple):
    file: str
    old: str
    new: str


class Application(NamedTuple):
    name: str
    page: str
    command: str
    """The arguments of ``python -m``. ``{fd}`` stands for the listening socket."""
    threads: int
    """The size of a worker's thread pool."""
    threaded_action: str
    """The action on an order whose endpoint waits for the lock in a pool thread."""
    without_fencing: tuple[Edit, ...]
    has_leader: bool = True
    orders_table: str = "orders"
    charges_table: str = "charges"


def _without_fencing(file: str, row_lock: str) -> tuple[Edit, ...]:
    return Edit(file, row_lock, ""), Edit(file, "token > grant.token", "token is None")


_GUNICORN: Final = f"gunicorn --bind=fd://{{fd}} --workers={WORKERS} --threads={GUNICORN_THREADS} --timeout=0"

# If a worker is killed during its health check, uvicorn waits for the check's whole timeout before it
# replaces the worker. That timeout must therefore be shorter than the trial's wait.
FASTAPI: Final = Application(
    "fastapi",
    "howto/fastapi.md",
    f"uvicorn --fd={{fd}} --workers={WORKERS} --timeout-worker-healthcheck=60 --no-access-log "
    f"{SITES}.fastapi_site:app",
    threads=40,
    threaded_action="refund",
    without_fencing=_without_fencing("orders.py", " FOR UPDATE"),
)
FLASK: Final = Application(
    "flask",
    "howto/django.md",
    f"{_GUNICORN} --preload --config=python:{SITES}.flask_site {SITES}.flask_site:application",
    threads=GUNICORN_THREADS,
    threaded_action="pay",
    without_fencing=_without_fencing("app.py", " FOR UPDATE"),
    has_leader=False,
)
DJANGO: Final = Application(
    "django",
    "howto/django.md",
    f"{_GUNICORN} {SITES}.django_site:application",
    threads=GUNICORN_THREADS,
    threaded_action="pay",
    without_fencing=_without_fencing("shop/views.py", ".select_for_update()"),
    orders_table="shop_order",
    charges_table="shop_charge",
)
APPLICATIONS: Final = {application.name: application for application in (FASTAPI, FLASK, DJANGO)}


class Bug(NamedTuple):
    """A mistake that the manual warns of, and that the trial must detect."""

    application: Application
    edits: tuple[Edit, ...]


_LOCK_IN_ENDPOINT: Final = """\
@app.post("/orders/{order}/refund")
def refund(order: int, zk: Annotated[blocking.Client, Depends(blocking_client)]):
    with blocking.Lock(zk, f"/orders/{order}").acquire(timeout=5) as grant:
"""
_LOCK_IN_DEPENDENCY: Final = """\
def lock_order(order: int, zk: Annotated[blocking.Client, Depends(blocking_client)]):
    with blocking.Lock(zk, f"/orders/{order}").acquire(timeout=5) as grant:
        yield grant


@app.post("/orders/{order}/refund")
def refund(order: int, grant: Annotated[blocking.Grant, Depends(lock_order)]):
"""
BUGS: Final = {
    "lock-in-dependency": Bug(FASTAPI, (Edit("minimal.py", _LOCK_IN_ENDPOINT, _LOCK_IN_DEPENDENCY),)),
    "commit-after-release": Bug(
        DJANGO,
        (
            Edit("shop/views.py", "@transaction.non_atomic_requests\n", ""),
            Edit("shop/views.py", "durable=True", ""),
        ),
    ),
}


def files_of(page: str) -> dict[str, str]:
    """Return the text of each file that a page of the manual shows."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    return {block.caption: block.text for block in blocks(text) if block.caption}


def schema() -> str:
    return files_of("explanation/fencing.md")["schema.sql"]


def with_option(page: str, option: str) -> dict[str, str]:
    """Return the replacements that pass `option` to the clients of the page's web applications."""
    text = "".join(files_of(page).values())
    calls = [f'{name}("127.0.0.1:2181"' for name in ("lifespan", "LazyClient")]
    if not any(call in text for call in calls):
        raise ValueError(f"expected one of {calls} in {page}")
    return {call: f"{call}, {option}" for call in calls}


def write_programs(
    page: str, directory: Path, edits: Iterable[Edit], replacements: dict[str, str] | None = None
) -> None:
    """Write the page's files. Each edit must apply exactly once, and `replacements` apply to all files."""
    files = files_of(page)
    for file, old, new in edits:
        if (count := files[file].count(old)) != 1:
            raise ValueError(f"expected {old!r} once in {file} of {page}, found it {count} times")
        files[file] = files[file].replace(old, new)
    for file, text in files.items():
        for old, new in (replacements or {}).items():
            text = text.replace(old, new)
        (directory / file).parent.mkdir(parents=True, exist_ok=True)
        (directory / file).write_text(text, encoding="utf-8")
