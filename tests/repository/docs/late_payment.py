"""Pays one order twice with a web application of the manual, and prints the number of charges.

The former holder pauses once it has its lock. It resumes when its successor has read the order and is about
to write it. This program runs in its own process, because Django's settings are global.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from importlib import import_module

import django
import psycopg
from django.core.management import call_command

from coord import aio
from tests.robustness.web_trial.programs import APPLICATIONS, DJANGO, FASTAPI, FLASK, schema
from tests.support.waiting import WAIT_SECONDS, wait_until

ORDER = 13


def main(name, view_file):
    application = APPLICATIONS[name]
    db = psycopg.connect(os.environ["DATABASE"], autocommit=True)
    if application is DJANGO:
        django.setup()
        call_command("migrate", run_syncdb=True, verbosity=0)
    else:
        db.execute(schema())
    db.execute(f"INSERT INTO {application.orders_table} VALUES (%s, false, 0)", [ORDER])
    view = import_module(view_file.removesuffix(".py").replace("/", "."))
    is_paused = threading.Event()
    may_resume = threading.Event()

    def pause_the_former_holder():
        if not is_paused.is_set():
            is_paused.set()
            assert may_resume.wait(WAIT_SECONDS)
        return nullcontext()

    def has_tried_to_write():
        return former.done() or db.execute("SELECT FROM pg_locks WHERE NOT granted").rowcount > 0

    def charge_card(order, idempotency_key):
        if not may_resume.is_set():
            may_resume.set()
            wait_until(has_tried_to_write, "the former holder has finished, or waits for the row")

    async def charge_card_async(order, idempotency_key):
        charge_card(order, idempotency_key)

    async def pay_async():
        async with aio.connect(os.environ["COORD_SERVER"]) as zk:
            await view.pay(ORDER, zk)

    def pay():
        if application is FASTAPI:
            asyncio.run(pay_async())
        elif application is FLASK:
            view.pay(ORDER)
        else:
            view.pay(None, ORDER)

    view.pause = pause_the_former_holder
    view.lock_paths = iter(["/former", "/successor"])
    view.charge_card = charge_card_async if application is FASTAPI else charge_card
    with db, ThreadPoolExecutor() as pool:
        former = pool.submit(pay)
        assert is_paused.wait(WAIT_SECONDS)
        pay()
        with suppress(aio.LockLost):
            former.result()
        print(db.execute(f"SELECT FROM {application.charges_table}").rowcount)


if __name__ == "__main__":
    main(*sys.argv[1:])
