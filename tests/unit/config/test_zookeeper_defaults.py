"""Every key of the ZooKeeper 3.9 administrator's guide, with defaults and ranges as in ZooKeeper's source.

The guide is wrong about some of them. Where a key's name differs from the guide's heading, the key is the one
that the source reads.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from coord.config import Config
from coord.config.deferred_keys import DeferredValue
from coord.config.key_parser import read_settings
from coord.config.keys import KEYS
from coord.config.loading import FILE_DEFAULTS, load_config
from coord.errors import ConfigError


class InSource(NamedTuple):
    """How ZooKeeper's source reads a key."""

    default: object
    takes: Mapping[str, object]
    """values, and what each one means there"""
    refuses: tuple[str, ...] = ()
    """values with which a server does not start"""


INT_MAX = 2**31 - 1
PARSE_BOOLEAN = {"true": True, "TRUE": True, "false": False, "False": False}
"""`QuorumPeerConfig.parseBoolean` refuses everything else (coord takes yes and no, too)."""
GET_BOOLEAN = {"true": True, "True": True, "false": False, "yes": False, "YES": False, "no": False, "": False}
"""`Boolean.getBoolean`: whatever is not `true` is false."""
PROTECTS = {"true": True, "True": True, "false": False, "no": False, "yes": True}
"""Security switches: `yes` enables them, and an empty value is an error. See `coord.config.security_keys`."""

COORDS_OWN = {
    *("archiveDir", "audit.file", "heartbeatInterval", "memberSecretFile", "slowRequestMs"),
    "watchHistorySizeInKb",
    "memoryLimitInMb",
    *("earlyCommits", "maxFeatureLevel", "membersFile", "readers", "zookeeperPasswords"),
}
SUPER = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
SUPPORTED = {
    "clientPort": InSource(None, {"2181": 2181, "+2181": 2181, "0": 0}, ("65536", "-1", "0x885", "")),
    "clientPortAddress": InSource(None, {"::1": "::1", "[::1]": "::1", "localhost": "localhost"}),
    "clientPortListenBacklog": InSource(-1, {"-1": -1, "0": 0, "50": 50}),
    "dataDir": InSource(None, {"/data": Path("/data")}),
    "dataLogDir": InSource(None, {"/logs": Path("/logs")}),
    "tickTime": InSource(3000, {"2000": 2000}, ("0", "0x10", "2s", "2000.0")),
    "initLimit": InSource(0, {"10": 10, "0": 0}),
    "syncLimit": InSource(0, {"5": 5, "0": 0}),
    "minSessionTimeout": InSource(-1, {"-1": -1, "1000": 1000}),
    "maxSessionTimeout": InSource(-1, {"-1": -1, "90000": 90000}),
    "maxClientCnxns": InSource(60, {"0": 0, "-1": 0, "100": 100}),
    "maxCnxns": InSource(0, {"0": 0, "-1": 0, "100": 100, "0x10": 16}, ("",)),
    "jute.maxbuffer": InSource(
        0xFFFFF, {"0x400000": 4194304, "0XFF": 255, "#ff": 255, "010": 8, "4194304": 4194304, "": 0xFFFFF}
    ),
    "snapCount": InSource(100_000, {"1000": 1000, "0": 2, "1": 2, "-5": 2, "": 100_000}),
    "snapSizeLimitInKb": InSource(4_194_304, {"0": 0, "-1": 0, "4194304": 4194304, "8589934592": 2**33}),
    "autopurge.snapRetainCount": InSource(3, {"5": 5, "0": 3, "-1": 3, "1": 1}),  # there 1 means 3
    "autopurge.purgeInterval": InSource(0, {"24": 24, "0": 0, "-1": 0, "10m": 1, "2d": 48}, ("often",)),
    "globalOutstandingLimit": InSource(1000, {"0": 0, "2000": 2000, "-1": 0}, ("",)),
    "largeRequestThreshold": InSource(-1, {"-1": -1, "0x100": 256}, ("",)),
    "largeRequestMaxBytes": InSource(104_857_600, {"1000": 1000}, ("",)),
    "DigestAuthenticationProvider.superDigest": InSource(
        "", {SUPER: SUPER, "a" + SUPER: "a" + SUPER, "": ""}
    ),
    "enforceQuota": InSource(False, PROTECTS, ("",)),
    "extendedTypesEnabled": InSource(False, GET_BOOLEAN | {"": True}),  # an empty value means the default
    "4lw.commands.whitelist": InSource(
        frozenset({"srvr"}),
        {
            "*": frozenset({"*", "srvr"}),
            "stat, ruok,": frozenset({"stat", "ruok", "srvr"}),
            "": frozenset({"srvr"}),
        },
    ),
    "admin.enableServer": InSource(True, {"true": True, "false": False}),
    "skipACL": InSource(False, {"yes": True, "YES": False, "true": False, "no": False, "": False}),
    "readonlymode.enabled": InSource(False, GET_BOOLEAN),
    "db.autocreate": InSource(True, {"true": True, "TRUE": True, "false": False, "yes": False}),
    "znode.container.checkIntervalMs": InSource(60_000, {"100": 100, "0x10": 16, "": 60_000}, ("0", "-1")),
    "znode.container.maxPerMinute": InSource(10_000, {"5": 5, "0": 0, "10000": 10_000, "": INT_MAX}),
    "znode.container.maxNeverUsedIntervalMs": InSource(0, {"0": 0, "0x10": 16, "8589934592": 2**33, "": 0}),
    "quorumListenOnAllIPs": InSource(False, PARSE_BOOLEAN, ("maybe", "")),
    "dynamicConfigFile": InSource(None, {"/zoo.cfg.dynamic": "/zoo.cfg.dynamic"}),
    "standaloneEnabled": InSource(True, PARSE_BOOLEAN),
    "reconfigEnabled": InSource(False, PARSE_BOOLEAN),
    "localSessionsEnabled": InSource(False, PARSE_BOOLEAN),
    "localSessionsUpgradingEnabled": InSource(False, PARSE_BOOLEAN),
    "observerMasterPort": InSource(0, {"2191": 2191}),
    "secureClientPort": InSource(None, {"2281": 2281, "0": 0}, ("65536", "-1")),
    "secureClientPortAddress": InSource(None, {"::1": "::1", "[::1]": "::1"}),
    "client.portUnification": InSource(False, GET_BOOLEAN),
    "sslQuorum": InSource(False, PARSE_BOOLEAN, ("maybe",)),
    "portUnification": InSource(False, PARSE_BOOLEAN),
    "audit.enable": InSource(False, PROTECTS, ("",)),
    "X509AuthenticationProvider.superUser": InSource("", {"CN=root": "CN=root", "": ""}),
    "DigestAuthenticationProvider.enabled": InSource(True, PARSE_BOOLEAN, ("", "on")),
    "DigestAuthenticationProvider.digestAlg": InSource(
        "sha1", {"SHA1": "sha1", "SHA-256": "sha256", "SHA3-256": "sha3_256", "MD5": "md5", "": "sha1"}
    ),
    "ensembleAuthName": InSource(frozenset(), {"a": frozenset({"a"}), "a,b": frozenset({"a", "b"})}),
}

OTHER_DEFAULTS = {
    "clientPort": "ZooKeeper does not listen without one",
    "clientPortAddress": "all interfaces, in both",
    "secureClientPort": "ZooKeeper does not listen for TLS without one",
    "secureClientPortAddress": "all interfaces, in both",
    "globalOutstandingLimit": "each connection has a limit of its own",
    "initLimit": "an ensemble must set it in ZooKeeper",
    "syncLimit": "an ensemble must set it in ZooKeeper",
    "snapSizeLimitInKb": "a start of coord reads the log after the last snapshot into memory",
    "admin.enableServer": "a port that asks for no password is open only to those who want it",
    "znode.container.maxPerMinute": "locks on more than 167 new paths per second would fill the server",
    "extendedTypesEnabled": "a program that works with a local server must also work with any other",
    "db.autocreate": "a voter that has lost its disk must not vote for an empty tree",
}
"""Keys whose default differs on purpose, with the reason."""


def read(key: str, value: str) -> Any:
    """The field of `Config` after this line."""
    settings = read_settings(f"{key}={value}", "zoo.cfg", print)
    field = KEYS[key].field
    return settings[field] if field in settings else default_of(field)


def default_of(field: str) -> Any:
    defaults = {field.name: field.default for field in fields(Config)} | dict(FILE_DEFAULTS)
    return defaults.get(field)


def test_the_table_has_every_key() -> None:
    assert SUPPORTED.keys() == KEYS.keys() - COORDS_OWN


@pytest.mark.parametrize("key", SUPPORTED)
def test_a_key_has_zookeepers_default_and_range(key: str) -> None:
    source = SUPPORTED[key]
    assert (default_of(KEYS[key].field) == source.default) == (key not in OTHER_DEFAULTS)
    assert {value: read(key, value) for value in source.takes} == source.takes
    for value in source.refuses:
        with pytest.raises(ConfigError):
            read(key, value)


UNSUPPORTED = """
    preAllocSize 65536
    commitLogCount 500
    txnLogSizeLimitInKb -1
    fsync.warningthresholdms 1000
    maxResponseCacheSize 400
    maxGetChildrenResponseCacheSize 400
    syncEnabled true
    emulate353TTLNodes false
    watchManagerName org.apache.zookeeper.server.watch.WatchManager
    watcherCleanThreadsNum 2
    watcherCleanThreshold 1000
    watcherCleanIntervalInSeconds 600
    maxInProcessingDeadWatchers -1
    bitHashCacheSize 10
    fastleader.minNotificationInterval 200
    fastleader.maxNotificationInterval 60000
    connection_throttle_tokens 0
    connection_throttle_fill_time 1
    connection_throttle_fill_count 1
    connection_throttle_freeze_time -1
    connection_throttle_drop_increase 0.02
    connection_throttle_drop_decrease 0.002
    connection_throttle_decrease_ratio 0
    connection_throttle_weight_enabled false
    connection_throttle_global_session_weight 3
    connection_throttle_local_session_weight 1
    connection_throttle_renew_session_weight 2
    serverCnxnFactory org.apache.zookeeper.server.NIOServerCnxnFactory
    flushDelay 0
    maxWriteQueuePollTime 0
    maxBatchSize 1000
    request_throttle_max_requests 0
    request_throttle_stall_time 100
    request_throttle_drop_stale true
    request_stale_latency_check false
    request_stale_connection_check true
    request_throttler.shutdownTimeout 10000
    netty.advancedFlowControl.enabled false
    netty.server.outstandingHandshake.limit -1
    netty.server.earlyDropSecureConnectionHandshakes false
    enableEagerACLCheck false
    leader.maxConcurrentSnapSyncs 10
    leader.maxConcurrentDiffSyncs 100
    digest.enabled true
    snapshot.compression.method
    snapshot.trust.empty false
    audit.impl.class org.apache.zookeeper.audit.Slf4jAuditLogger
    throttled_op_wait_time 0
    learner.closeSocketAsync false
    leader.closeSocketAsync false
    learner.asyncSending false
    forward_learner_requests_to_commit_processor_disabled false
    serializeLastProcessedZxid.enabled true
    electionAlg 3
    peerType participant
    leader.maxTimeToWaitForEpoch -1
    connectToLearnerMasterLimit 0
    leaderServes yes
    cnxTimeout 5000
    quorumCnxnTimeoutMs -1
    tcpKeepAlive false
    clientTcpKeepAlive false
    electionPortBindRetry 3
    observer.reconnectDelayMs 0
    observer.election.DelayMs 200
    observerMaster.sizeLimit 33554432
    IPAuthenticationProvider.usexforwardedfor false
    sessionRequireClientSASLAuth false
    enforce.auth.enabled false
    enforce.auth.schemes
    sslQuorumReloadCertFiles false
    ssl.authProvider x509
    ssl.clientAuth need
    ssl.hostnameVerification true
    ssl.quorum.hostnameVerification true
    ssl.handshakeDetectionTimeoutMillis 5000
    client.certReload false
    kerberos.removeHostFromPrincipal false
    kerberos.removeRealmFromPrincipal false
    kerberos.canonicalizeHostNames false
    quorum.auth.enableSasl false
    quorum.auth.learnerRequireSasl false
    quorum.auth.serverRequireSasl false
    quorum.auth.learner.saslLoginContext QuorumLearner
    quorum.auth.server.saslLoginContext QuorumServer
    quorum.auth.kerberos.servicePrincipal zkquorum/localhost
    quorum.cnxn.threads.size 20
    multiAddress.enabled false
    multiAddress.reachabilityCheckTimeoutMs 1000
    multiAddress.reachabilityCheckEnabled true
    fips-mode true
    follower.skipLearnerRequestToNextProcessor false
    forceSync yes
    jute.maxbuffer.extrasize 1048575
    datadir.autocreate true
    nio.numSelectorThreads 1
    nio.numWorkerThreads 4
    nio.directBufferBytes 65536
    nio.sessionlessCnxnTimeout 10000
    nio.shutdownTimeout 5000
    commitProcessor.numWorkerThreads 2
    commitProcessor.maxReadBatchSize -1
    commitProcessor.maxCommitBatchSize 1
    commitProcessor.shutdownTimeout 5000
    messageTracker.BufferSize 10
    messageTracker.Enabled false
    jvm.pause.monitor false
    jvm.pause.info-threshold.ms 1000
    jvm.pause.warn-threshold.ms 10000
    jvm.pause.sleep.time.ms 500
    admin.rateLimiterIntervalInMS 300000
    admin.snapshot.enabled true
    admin.restore.enabled true
    admin.needClientAuth false
    admin.forceHttps false
    admin.portUnification false
    admin.serverAddress 0.0.0.0
    admin.serverPort 8080
    admin.idleTimeout 30000
    admin.commandURL /commands
    metricsProvider.className org.apache.zookeeper.metrics.impl.DefaultMetricsProvider
    metricsProvider.httpHost 0.0.0.0
    metricsProvider.httpPort 7000
    metricsProvider.exportJvmInfo true
    metricsProvider.numWorkerThreads 1
    metricsProvider.maxQueueSize 1000000
    metricsProvider.workerShutdownTimeoutMs 1000
"""
"""Keys without a field in `Config`, each with the default in ZooKeeper's source."""


@pytest.mark.sampled
@pytest.mark.parametrize("line", [line.strip() for line in UNSUPPORTED.split("\n") if line.strip()])
def test_zookeepers_default_is_no_reason_to_worry(line: str) -> None:
    key, _, value = line.partition(" ")
    notes: list[str] = []
    warnings: list[str] = []
    settings = read_settings(f"{key}={value}", "zoo.cfg", notes.append, warnings.append)
    assert [field for field, value in settings.items() if not isinstance(value, DeferredValue)] == []
    assert warnings == []
    assert notes in ([], [f"zoo.cfg:1: {key}: accepted but has no effect"])


def test_a_file_with_all_of_zookeepers_defaults_starts_without_a_warning(tmp_path: Path) -> None:
    lines = [line.strip().replace(" ", "=", 1) for line in UNSUPPORTED.split("\n")]
    file = tmp_path / "zoo.cfg"
    no_tls = "secureClientPort=false", "sslQuorum=false"  # on purpose, in spite of ssl.clientAuth=need
    file.write_text("\n".join([f"dataDir={tmp_path}", *no_tls, *lines]))
    notes: list[str] = []
    config = load_config(file, notes.append)
    assert [note for note in notes if not note.endswith("accepted but has no effect")] == []
    assert (config.tls, config.sasl, config.enforced_schemes) == (None, None, frozenset())


@pytest.mark.parametrize(
    "line",
    [
        "datadir.autocreate=false",
        "request_throttle_max_requests=100",
    ],
)
def test_what_a_file_leaves_open_is_a_warning(line: str) -> None:
    notes: list[str] = []
    warnings: list[str] = []
    assert read_settings(line, "zoo.cfg", notes.append, warnings.append) == {}
    assert notes == []
    assert len(warnings) == 1
    assert warnings[0].startswith(f"zoo.cfg:1: {line.partition('=')[0]}: ")
