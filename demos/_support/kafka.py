"""Downloads Apache Kafka, and runs its brokers and tools in ZooKeeper mode against coord.

Synopsis::

    jars = await fetch_kafka()
    async with KafkaCluster(jars, directory, ensemble.connect_string, racks, ports) as kafka:
        await kafka.start(1)
        print(await kafka.tool("org.apache.kafka.tools.TopicCommand", "--list"))
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import trio

from .maven import JarsMissing, fetch_jars, pom_of
from .processes import BrokerProcesses

VERSION: Final = "3.9.1"
"""The last minor version that can use ZooKeeper is 3.9."""
LIBRARIES: Final = {
    "org.apache.kafka:kafka_2.13": VERSION,
    "org.apache.kafka:kafka-tools": VERSION,
    "org.slf4j:slf4j-reload4j": "1.7.36",
}
HOST: Final = "127.0.0.1"
SESSION_SECONDS: Final = 6.0
"""The brokers' session timeout."""
POLL_SECONDS: Final = 0.1
SMALL: Final = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ActiveProcessorCount=1", "-Xshare:auto")
"""JVM options that reduce memory, threads and startup time."""

_LOGGING: Final = """\
log4j.rootLogger=WARN, OUT
log4j.logger.kafka.server.KafkaServer=INFO
log4j.appender.OUT=org.apache.log4j.ConsoleAppender
log4j.appender.OUT.target=System.err
log4j.appender.OUT.layout=org.apache.log4j.PatternLayout
log4j.appender.OUT.layout.ConversionPattern=%d %p %c %m%n
"""
_KILL_WHEN_STDIN_CLOSES: Final = (
    'exec 3<&0; (read _ <&3; kill -9 $$) >/dev/null 2>&1 & exec "$@" 3<&- </dev/null'
)
"""A shell script that runs a program and kills it when standard input closes."""
_BROKER: Final = {
    # as few threads as possible, since all brokers share one machine
    **dict.fromkeys(("num.network.threads", "num.io.threads", "background.threads"), "1"),
    **dict.fromkeys(("num.recovery.threads.per.data.dir", "log.cleaner.threads"), "1"),
    "log.cleaner.dedupe.buffer.size": "2000000",
    "offsets.topic.num.partitions": "3",
    "auto.create.topics.enable": "false",
    "leader.imbalance.check.interval.seconds": "5",
}


async def fetch_kafka() -> Path:
    """The directory with Kafka's jars. Maven downloads them the first time. Raises `JarsMissing`."""
    if shutil.which("java") is None:
        raise JarsMissing("java is not installed")
    return await fetch_jars(f"kafka-{VERSION}", pom_of(LIBRARIES))


class KafkaCluster(BrokerProcesses):
    """Kafka's brokers, each a Java process with a small heap."""

    def __init__(
        self,
        jars: Path,
        directory: Path,
        zookeeper: str,
        racks: Mapping[int, str],
        ports: Mapping[int, int],
        properties: Callable[[int], Mapping[str, str]] = lambda _: {},
    ) -> None:
        """`zookeeper` is the connection string, including Kafka's chroot. `properties` returns additional
        entries for a broker's server.properties."""
        super().__init__(racks)
        self._jars = jars
        self._directory = directory
        self._zookeeper = zookeeper
        self.ports = ports
        self._properties = properties
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "log4j.properties").write_text(_LOGGING)

    @property
    def bootstrap(self) -> str:
        """The addresses of all brokers, for Kafka's clients."""
        return ",".join(f"{HOST}:{port}" for port in self.ports.values())

    # -- brokers ------------------------------------------------------------------------------------------

    async def start(self, broker: int) -> None:
        command = self.java("kafka.Kafka", str(self._write_properties(broker)), heap=256)
        with self._log(broker).open("wb") as log:
            self.processes[broker] = await trio.lowlevel.open_process(
                ["sh", "-c", _KILL_WHEN_STDIN_CLOSES, "kafka", *command],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                process_group=0,
            )

    async def started(self, broker: int) -> None:
        """Wait until a broker has started. It registers earlier, but cannot shut down cleanly until now."""
        while "] started" not in self._log(broker).read_text(errors="replace"):  # noqa: ASYNC110  polls a file
            await trio.sleep(POLL_SECONDS)

    def _write_properties(self, broker: int) -> Path:
        lines = {
            "broker.id": str(broker),
            "broker.rack": self.racks[broker],
            "listeners": f"PLAINTEXT://{HOST}:{self.ports[broker]}",
            "zookeeper.connect": self._zookeeper,
            "zookeeper.session.timeout.ms": str(round(1000 * SESSION_SECONDS)),
            "log.dirs": str(self._directory / f"data-{broker}"),
            "offsets.topic.replication.factor": str(min(3, len(self.racks))),
            "min.insync.replicas": str(min(2, len(self.racks) - 1)),
            **_BROKER,
            **self._properties(broker),
        }
        file = self._directory / f"broker-{broker}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in lines.items()))
        return file

    def _log(self, broker: int) -> Path:
        return self._directory / f"broker-{broker}.log"

    def errors(self) -> str:
        """The end of each broker's log."""
        logs = [self._log(broker) for broker in self.racks if self._log(broker).exists()]
        return "".join(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}" for log in logs)

    # -- tools --------------------------------------------------------------------------------------------

    def java(self, main_class: str, *arguments: str, heap: int = 96) -> list[str]:
        """The command line that runs one of Kafka's programs; `heap` is in megabytes."""
        logging = f"-Dlog4j.configuration=file:{self._directory / 'log4j.properties'}"
        classes = ("-cp", f"{self._jars}/*")
        return ["java", f"-Xmx{heap}m", *SMALL, logging, *classes, main_class, *arguments]

    async def tool(self, main_class: str, *arguments: str) -> str:
        """Run a tool on the cluster; returns its output. Raises `RuntimeError` if it fails."""
        command = self.java(main_class, *arguments, "--bootstrap-server", self.bootstrap)
        done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.STDOUT, check=False)
        output = done.stdout.decode(errors="replace")
        if done.returncode:
            raise RuntimeError(f"{main_class} {' '.join(arguments)} failed:\n{output}")
        return output
