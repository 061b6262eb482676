"""Runs Java programs from Debian's packages: Apache ZooKeeper, programs that use its jars, and keytool.

This module has the paths of the jars (Debian's /usr/share/java) and builds the command line. To run another
version of ZooKeeper, set ``ZOOKEEPER_CLASSPATH='/somewhere/*'`` to its jars and their dependencies, such as
the ``lib`` directory of a binary release.

Synopsis::

    if reason := missing_zookeeper():
        raise OSError(reason)
    command = java_command(directory, ZOOKEEPER, options=["-Xmx1000m"]) + [str(zoo_cfg)]
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

JAVA: Final = Path("/usr/share/java")
CLASSPATH: Final = os.environ.get("ZOOKEEPER_CLASSPATH", "")
ZOOKEEPER: Final = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
"""The main class of the server; its argument is a zoo.cfg."""
KEY_PASSWORD: Final = "benchmark"

_JARS: Final = (
    *("zookeeper", "zookeeper-jute", "slf4j-api", "slf4j-log4j12", "log4j-1.2", "netty", "netty-all"),
    *("snappy-java", "metrics-core", "jackson-databind", "jackson-core", "jackson-annotations"),
    "commons-cli",
    # ZooKeeper needs these for TLS. `netty-all` only refers to them.
    *("netty-codec", "netty-handler", "netty-common", "netty-buffer", "netty-transport", "netty-resolver"),
    "netty-transport-native-unix-common",
)
_LOG4J: Final = """\
log4j.rootLogger=WARN, OUT
log4j.logger.org.apache.zookeeper.server.ZooKeeperServer=INFO
log4j.appender.OUT=org.apache.log4j.ConsoleAppender
log4j.appender.OUT.target=System.err
log4j.appender.OUT.layout=org.apache.log4j.PatternLayout
log4j.appender.OUT.layout.ConversionPattern=%d %p %c %m%n
"""
# ZooKeeper's binary releases use Logback, which logs every request unless it is configured.
_LOGBACK: Final = """\
<configuration>
  <appender name="OUT" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target>
    <encoder><pattern>%d %p %c %m%n</pattern></encoder>
  </appender>
  <logger name="org.apache.zookeeper.server.ZooKeeperServer" level="INFO"/>
  <root level="WARN"><appender-ref ref="OUT"/></root>
</configuration>
"""


def missing_zookeeper() -> str:
    """Return the reason why Apache ZooKeeper (server and zkCli) cannot run here, or "" if it can."""
    if shutil.which("java") is None:
        return "java is not installed"
    if not CLASSPATH and not (JAVA / "zookeeper.jar").exists():
        return f"Apache ZooKeeper's jar is not in {JAVA} (apt-get install zookeeper)"
    return ""


def java_command(
    directory: Path,
    main_class: str,
    *properties: str,
    options: Sequence[str],
    jars: Sequence[str] = (),
    classes: Path | None = None,
) -> list[str]:
    """Return the command line that runs `main_class` with ZooKeeper's jars.

    `jars` names more of Debian's jars, `classes` is another directory for the class path, and `options` are
    JVM options. The program logs warnings and the server's snapshots to standard error.
    """
    log4j = directory / "log4j.properties"
    log4j.write_text(_LOG4J)
    logback = directory / "logback.xml"
    logback.write_text(_LOGBACK)
    logging = [f"-Dlog4j.configuration=file:{log4j}", f"-Dlogback.configurationFile={logback}"]
    classpath = [str(JAVA / f"{jar}.jar") for jar in jars]
    classpath += [CLASSPATH] if CLASSPATH else [str(JAVA / f"{jar}.jar") for jar in _JARS]
    classpath += [str(classes)] if classes else []
    java = ["java", *options, *logging, *properties]
    return [*java, "-cp", ":".join(classpath), main_class]


def make_key_store(directory: Path, host: str) -> Path:
    """Make a key with a certificate for `host`, in a JKS file with the password `KEY_PASSWORD`. Raises
    `OSError` if that fails."""
    if (keytool := shutil.which("keytool")) is None:
        raise OSError("a key store for TLS needs keytool, which comes with Java")
    file = directory / "server.jks"
    command = [keytool, "-genkeypair", "-keyalg", "RSA", "-keysize", "2048", "-validity", "30"]
    command += ["-dname", "CN=benchmark", "-ext", f"san=ip:{host}", "-keystore", str(file)]
    command += ["-storetype", "JKS", "-storepass", KEY_PASSWORD, "-keypass", KEY_PASSWORD]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"keytool failed: {done.stdout}{done.stderr}")
    return file
