"""A service that is restarted by SIGTERM at random moments, for test_deployments.py.

The arguments are the flavor, the role, the hosts, a file and the number of restarts. Each piece of work
appends its number to the file, makes plain requests, and is then recorded: by the leader in a znode, and by
the partitioner's worker through consuming its queue item. The instances are forked, to import coord once.
"""

import asyncio
import os
import random
import signal
import sys
import time
from functools import partial

from coord import aio, blocking

SESSION_SECONDS = 60
GRACE_SECONDS = 60
EFFECT_SECONDS = 0.01
RUN_SECONDS_MAX = 0.04
REQUESTS = 3


def lead_in_thread(zk, cause_effect, term):
    while not term.lost:
        number = int(zk.get("/next")[0])
        cause_effect(number)
        time.sleep(EFFECT_SECONDS)
        for _ in range(REQUESTS):
            zk.exists("/next")
        zk.set("/next", str(number + 1))


def work_in_thread(zk, cause_effect, shard, grant):
    queue = blocking.Queue(zk, "/jobs")
    while True:
        with queue.take() as item:
            cause_effect(int(item.data))
            time.sleep(EFFECT_SECONDS)
            for _ in range(REQUESTS):
                zk.exists("/next")


def serve_with_threads(role, hosts, cause_effect):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with blocking.connect(hosts, timeout=SESSION_SECONDS) as zk:
        if role == "leader":
            blocking.Election(zk, "/election").run(partial(lead_in_thread, zk, cause_effect))
        else:
            blocking.Partitioner(zk, "/shards", [0], settle=0).run(partial(work_in_thread, zk, cause_effect))


async def lead_in_task(zk, cause_effect, term):
    while not term.stopping:
        number = int((await zk.get("/next"))[0])
        cause_effect(number)
        await asyncio.sleep(EFFECT_SECONDS)
        for _ in range(REQUESTS):
            await zk.exists("/next")
        await zk.set("/next", str(number + 1))


async def work_in_task(zk, cause_effect, shard, grant):
    queue = aio.Queue(zk, "/jobs")
    while True:
        async with queue.take() as item:
            cause_effect(int(item.data))
            await asyncio.sleep(EFFECT_SECONDS)
            for _ in range(REQUESTS):
                await zk.exists("/next")


async def serve_with_asyncio(role, hosts, cause_effect):
    async with aio.connect(hosts, timeout=SESSION_SECONDS) as zk:
        if role == "leader":
            recipe = aio.Election(zk, "/election")
            function = lead_in_task
        else:
            recipe = aio.Partitioner(zk, "/shards", [0], settle=0)
            function = work_in_task
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, recipe.stop)
        await recipe.run(partial(function, zk, cause_effect), grace=GRACE_SECONDS)


def serve(flavor, role, hosts, file, pipe):
    def cause_effect(number):
        with open(file, "a", encoding="utf-8") as effects:
            print(number, file=effects)
        os.write(pipe, b".")

    if flavor == "threads":
        serve_with_threads(role, hosts, cause_effect)
    else:
        asyncio.run(serve_with_asyncio(role, hosts, cause_effect))


def main(flavor, role, hosts, file, restarts):
    moments = random.Random(f"{flavor} {role}")
    for _ in range(int(restarts)):
        reader, writer = os.pipe()
        if (pid := os.fork()) == 0:
            serve(flavor, role, hosts, file, writer)
            return
        os.close(writer)
        os.read(reader, 1)  # the first piece of work has begun
        time.sleep(moments.uniform(0, RUN_SECONDS_MAX))
        os.kill(pid, signal.SIGTERM)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        os.close(reader)
        if status != 0:
            sys.exit(f"expected the instance to exit with status 0, got {status}")


if __name__ == "__main__":
    main(*sys.argv[1:])
