"""A broker cluster that survives failures of brokers, controllers and servers.

The demo runs Kafka's protocol for brokers, controllers and partitions on an ensemble of three coord servers.
Four brokers in two racks register as ephemeral znodes and elect a controller, which assigns the partition
leaders. The brokers hold a replicated log in memory, and a producer appends to it during these steps:

- A second topic is created, and one broker shuts down cleanly and restarts.
- The leader of the ensemble is killed, and no broker loses its session.
- One broker is killed. Another is frozen until its session expires, and then resumes.
- The controller is frozen. When it resumes, its writes are rejected. The next controller is killed.
- All brokers and servers restart, the preferred leaders take over again, and a topic is deleted.
- The producer stops, and every acknowledged message is read back from all in-sync replicas.

`_support.log` has the broker, and `_support.scenario` has the steps. The exit status is 0 only if
all checks have passed.

Synopsis::

    coord demo                               # or: python -m demos.broker_cluster
    coord demo --serve                       # keeps running afterwards, for kazoo or the command `coord`
    coord demo --kafka                       # with three brokers of Apache Kafka, which Maven downloads
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import trio

import coord
from coord.internal.system import why_unavailable
from coord.testing import local_ensemble

from ._support.broker import BrokerProcess
from ._support.ending import INTERRUPTED, ends_quietly
from ._support.kafka import KafkaCluster, fetch_kafka
from ._support.maven import JarsMissing
from ._support.monitor import ClusterMonitor
from ._support.processes import BrokerProcesses, DemoCluster
from ._support.runner import cancel_on_signal, redirect_warnings, run_interruptibly
from ._support.scenario import KafkaScenario, Scenario
from ._support.view import INTRODUCTION, WITH_KAFKA, can_show_live, make_view, verdict

SERVERS: Final = 3
TICK_SECONDS: Final = 0.5
RACKS: Final = {1: "a", 2: "a", 3: "b", 4: "b"}
"""The rack of each broker."""
SESSION_SECONDS: Final = 2.0
PAUSE_SECONDS: Final = 0.4
KAFKA_RACKS: Final = {1: "a", 2: "b", 3: "c"}


@dataclass(frozen=True)
class Options:
    serve: bool
    plain: bool
    port: int
    kafka: bool = False


@asynccontextmanager
async def _open_cluster(server: str, jars: Path | None) -> AsyncIterator[BrokerProcesses]:
    """Yield a cluster with no running brokers. It runs Apache Kafka if `jars` is given."""
    if jars is None:
        async with DemoCluster(server, RACKS) as cluster:
            yield cluster
        return
    with TemporaryDirectory(prefix="coord-kafka-") as directory:
        ports = dict.fromkeys(KAFKA_RACKS, 0)  # any free port
        async with KafkaCluster(jars, Path(directory), server, KAFKA_RACKS, ports) as kafka:
            yield kafka


async def run(options: Options) -> int:
    """Run the whole demo; returns the exit status."""
    jars = await fetch_kafka() if options.kafka else None
    scenario_class, introduction = (KafkaScenario, WITH_KAFKA) if options.kafka else (Scenario, INTRODUCTION)
    async with (
        local_ensemble(SERVERS, tick_time=TICK_SECONDS, port=options.port) as ensemble,
        _open_cluster(ensemble.connect_string, jars) as cluster,
        coord.connect(ensemble.connect_string, timeout=10) as zk,
    ):
        monitor = ClusterMonitor(zk, ensemble.servers)
        live = not options.plain and can_show_live()
        scenario = scenario_class(zk, ensemble, cluster, monitor, PAUSE_SECONDS if live else 0.0)
        view = make_view(
            monitor, scenario.steps, ensemble.connect_string, live=live, introduction=introduction
        )
        status = INTERRUPTED
        async with trio.open_nursery() as nursery:
            await nursery.start(cancel_on_signal, nursery.cancel_scope)
            nursery.start_soon(monitor.follow)
            nursery.start_soon(view.run)
            with redirect_warnings(monitor.note):
                await scenario.run()
            status = 0 if scenario.done else 1
            if options.serve and scenario.done:
                monitor.note("The cluster runs until you press Ctrl-C. To see it in a browser, run:")
                monitor.note(f"coord console --server {ensemble.connect_string}")
                await trio.sleep_forever()
            nursery.cancel_scope.cancel()
        view.close()
        if status == 1:
            sys.stderr.write(cluster.errors())
        print(f"\n{verdict(scenario.steps)}", flush=True)
        return status


@ends_quietly
def main(argv: Sequence[str] | None = None) -> int:
    """Run `coord demo`; returns the exit status, which is 0 if every check has passed."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    if arguments[:1] == ["broker"]:
        return _run_broker(arguments[1:])
    parser = argparse.ArgumentParser(
        prog="coord demo",
        description="Run a broker cluster that survives failures of brokers and servers.",
        epilog="There are more demos: coord demo --list",
    )
    parser.add_argument("--serve", action="store_true", help="keep running afterwards, for other clients")
    parser.add_argument(
        "--kafka", action="store_true", help="use Apache Kafka's brokers (needs Java and Maven)"
    )
    parser.add_argument("--plain", action="store_true", help="print plain lines instead of the live view")
    parser.add_argument(
        "--port",
        type=int,
        default=0,
        help="port of the first server; the others get the next ones (default: free ports)",
    )
    options = parser.parse_args(arguments)
    if options.kafka and (refusal := why_unavailable("--kafka")):
        print(f"coord demo: {refusal}", file=sys.stderr)
        return 2
    try:
        return run_interruptibly(lambda: run(Options(**vars(options))))
    except BrokenPipeError:
        raise
    except (OSError, JarsMissing) as error:  # for example, the port is in use
        print(f"coord demo: {error}", file=sys.stderr)
        return 1


def _run_broker(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="coord demo broker")
    parser.add_argument("--server", required=True)
    parser.add_argument("--id", type=int, required=True)
    parser.add_argument("--rack", required=True)
    options = parser.parse_args(arguments)
    broker = BrokerProcess(options.server, options.id, options.rack, SESSION_SECONDS)
    trio.run(broker.run)
    return 0


if __name__ == "__main__":
    sys.exit(main())
