"""A machine on which a takeover can be tried without Java."""

import logging
import subprocess

import pytest

from coord.config.loading import load_config
from coord.internal.logs import TextFormatter
from coord.operating.takeover.coord_files import CannotTakeOver
from coord.operating.takeover.local_standby import take_over
from tests.unit.takeover.sample_archives import SAMPLE, unpacked

JAAS = "java.security.auth.login.config"
JAAS_FILES = {
    "empty": "",
    "digest": 'Server { a.DigestLoginModule required user_ann="only-for-this-test"; };',
    "client": 'Client { a.DigestLoginModule required user_ann="only-for-this-test"; };',
    "other": 'Server { a.DigestLoginModule required user_bob="only-for-this-test"; };',
    "nobody": 'Server { a.DigestLoginModule required username="ann"; };',
    "kerberos": 'Server { a.Krb5LoginModule required keyTab="missing" principal="zookeeper/a@A.TEST"; };',
}
FOLLOWING = "following ZooKeeper until it stops"
WARNING = "check this before you stop ZooKeeper"


class Host:
    """A machine with ZooKeeper's files, and a process that stands in for ZooKeeper."""

    def __init__(self, directory, stack):
        self.data = directory / "data"
        self.file = directory / "zoo.cfg"
        self._stack = stack
        unpacked(SAMPLE, self.data)
        self.log = max(self.data.glob("version-2/log.*"), key=lambda path: int(path.name[4:], 16))
        (self.data / "myid").write_text("1")
        for name, text in JAAS_FILES.items():
            (directory / name).write_text(text)

    def config(self, *lines, environment=None):
        """Return a configuration that enables the features of the sample's data, unless `lines` differ."""
        basic = [f"dataDir={self.data}", "clientPort=0", "extendedTypesEnabled=true"]
        self.file.write_text("\n".join([*basic, *lines]))
        return load_config(self.file, environment=environment)

    def start_zookeeper(self, *options, **arguments):
        """Start the process, which stops as soon as coord allows that."""
        with self.log.open() as log:
            command = ["/bin/sh", "-c", "echo; read line", "java", *options]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            process = self._stack.enter_context(subprocess.Popen(command, **pipes, stderr=log, **arguments))
        process.stdout.readline()
        self.stop_when_followed(process)

    def stop_when_followed(self, process):
        def stop(record):
            if record.msg == FOLLOWING:
                process.kill()
            return True

        logger = logging.getLogger("coord.server")
        logger.addFilter(stop)
        self._stack.callback(logger.removeFilter, stop)


def refusal(config):
    with pytest.raises(CannotTakeOver) as raised:
        take_over(config)
    return str(raised.value)


def warnings_in(caplog):
    return [TextFormatter().format(record) for record in caplog.records if record.msg == WARNING]


def assert_warnings(caplog, reasons):
    for reason, warning in zip(reasons, warnings_in(caplog), strict=True):
        assert reason in warning
