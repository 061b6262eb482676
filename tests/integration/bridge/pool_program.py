"""Shares a lock and a counter with the workers of one engine, and prints the result as JSON.

Usage: pool_program.py HOSTS ENGINE
"""

import asyncio
import json
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from coord import aio, blocking

WORKERS = 3
TASKS = 30


def increment(lock, counter, _item):
    with lock as grant:
        counter.set(counter.value() + 1)
        return os.getpid(), grant.session_id


def increment_in_asyncio(lock, counter, _item):
    async def main():
        async with lock as grant:
            await counter.set(await counter.value() + 1)
            return os.getpid(), grant.session_id

    return asyncio.run(main())


def in_pool(method, task):
    with multiprocessing.get_context(method).Pool(WORKERS) as pool:
        return pool.map(task, range(TASKS), chunksize=1)


def in_executor(method, task):
    with ProcessPoolExecutor(WORKERS, multiprocessing.get_context(method)) as pool:
        return list(pool.map(task, range(TASKS)))


def load_and_call(data, item):
    import cloudpickle

    return cloudpickle.loads(data)(item)


def with_cloudpickle(task):
    import cloudpickle

    return in_executor("spawn", partial(load_and_call, cloudpickle.dumps(task)))


def in_joblib(task):
    from joblib import Parallel, delayed

    return Parallel(WORKERS, batch_size=1)(delayed(task)(item) for item in range(TASKS))


def in_dask(task):
    from distributed import Client, LocalCluster

    options = {"n_workers": WORKERS, "threads_per_worker": 2, "host": "127.0.0.1", "dashboard_address": None}
    with LocalCluster(**options) as cluster, Client(cluster) as client:
        return client.gather(client.map(task, range(TASKS)))


def decorated(zk, counter):
    """Return a closure, which only cloudpickle can send."""

    @blocking.with_lock(zk, "/lock")
    def task(_item):
        counter.set(counter.value() + 1)
        return os.getpid(), zk.session.id

    return task


def main(hosts, engine):
    zk = blocking.LazyClient(hosts)
    counter = blocking.Counter(zk, "/counter")
    counter.set(0)
    task = partial(increment, blocking.Lock(zk, "/lock"), counter)
    match engine.split():
        case "pool", method:
            results = in_pool(method, task)
        case "executor", method:
            results = in_executor(method, task)
        case ("asyncio",):
            other = aio.LazyClient(hosts)
            arguments = aio.Lock(other, "/lock"), aio.Counter(other, "/counter")
            results = in_executor("spawn", partial(increment_in_asyncio, *arguments))
        case name, form:
            run = {"cloudpickle": with_cloudpickle, "joblib": in_joblib, "dask": in_dask}[name]
            results = run(decorated(zk, counter) if form == "decorated" else task)
    processes, sessions = (len(set(column)) for column in zip(*results, strict=True))
    print(json.dumps({"count": counter.value(), "processes": processes, "sessions": sessions}))


if __name__ == "__main__":
    main(*sys.argv[1:])
