"""The keys of ZooKeeper's zoo.cfg (3.4 to 3.9) that coord does not use. Sans-I/O.

- `UNNEEDED` keys are harmless to ignore, so they cause only an info message.
- `UNENFORCED` keys ask for a safeguard or limit that coord does not have, so each start logs a warning.
- `WITHOUT_EFFECT` keys ask for authentication. With `quorum.auth.*`, a member refuses to start unless
  `memberSecretFile` or certificates provide it. `requireClientAuthScheme` only causes a warning.
  `member_ports` reads ``quorum.auth.enableSasl=false``.
- `FULFILLED` lists the values of unneeded and unenforced keys that cause no message.

Java system properties are listed as in zoo.cfg, without the prefix `zookeeper.`.
"""

from __future__ import annotations

from typing import Final

PREFIX: Final = "zookeeper."
"""The prefix of ZooKeeper's Java system properties."""

_ENSEMBLE = """
    electionAlg peerType version oraclePath
    connectToLearnerMasterLimit syncEnabled sslQuorumReloadCertFiles
    quorum.cnxn.threads.size multiAddress.enabled multiAddress.reachabilityCheckTimeoutMs
    multiAddress.reachabilityCheckEnabled cnxTimeout quorumCnxnTimeoutMs electionPortBindRetry leaderServes
    tcpKeepAlive fastleader.minNotificationInterval fastleader.maxNotificationInterval
    leader.ackLoggingFrequency leader.closeSocketAsync leader.maxConcurrentDiffSyncs
    leader.maxConcurrentSnapSyncs leader.maxTimeToWaitForEpoch leaderConnectDelayDuringRetryMs
    learner.asyncSending learner.closeSocketAsync observer.election.DelayMs observer.reconnectDelayMs
    observer.syncEnabled observerMaster.sizeLimit follower.skipLearnerRequestToNextProcessor
    forward_learner_requests_to_commit_processor_disabled quorum.auth.learner.saslLoginContext
    quorum.auth.server.saslLoginContext quorum.auth.kerberos.servicePrincipal
"""
_STORAGE = """
    preAllocSize commitLogCount txnLogSizeLimitInKb snapshotSizeFactor forceSync
    forceSnapshotSync snapshot.trust.empty snapshot.compression.method
    fsync.warningthresholdms digest.enabled serializeLastProcessedZxid.enabled
"""
_SESSIONS_AND_ACCESS = """
    closeSessionTxn.enabled emulate353TTLNodes
    IPAuthenticationProvider.usexforwardedfor enableEagerACLCheck jaasLoginRenew letAnySaslUserDoX
    kinit requireKerberosConfig
    audit.impl.class
"""
_THROTTLES = """
    clientTcpKeepAlive request_throttle_stall_time
    request_throttle_drop_stale request_stale_latency_check request_stale_connection_check
    request_throttler.shutdownTimeout throttled_op_wait_time
    request.timeout
"""
_JAVA = """
    serverCnxnFactory clientCnxnSocket watchManagerName watcherCleanThreshold watcherCleanThreadsNum
    watcherCleanIntervalInSeconds maxInProcessingDeadWatchers bitHashCacheSize maxResponseCacheSize
    maxGetChildrenResponseCacheSize intBufferStartingSizeBytes flushDelay maxWriteQueuePollTime maxBatchSize
    messageTracker.BufferSize messageTracker.Enabled warningthresholdms jmx.log4j.disable jmx.log4j.mbean
    client.certReload shuffleDnsResponse jute.maxbuffer.extrasize traceFile
"""
_HEADINGS = """
    connectionMaxTokens connectionTokenFillTime connectionTokenFillCount connectionFreezeTime
    connectionDropIncrease connectionDropDecrease connectionDecreaseRatio requestThrottleLimit
    requestThrottleStallTime requestThrottleDropStale requestStaleLatencyCheck requestStaleConnectionCheck
    advancedFlowControlEnabled maxConcurrentSnapSyncs maxConcurrentDiffSyncs outstandingHandshake.limit
    throttledOpWaitTime maxTimeToWaitForEpoch
"""
"""Headings in ZooKeeper's guide that are not the keys' names. ZooKeeper ignores them."""
_MISSPELT = """
    autopurge.purgeInteval
"""
"""ZooKeeper also ignores this misspelling. The container image of Kubernetes' tutorial writes it."""
_OTHER_PROGRAMS = """
    client.secure sasl.client sasl.client.username sasl.client.canonicalize.hostname sasl.clientconfig
    server.principal server.realm disableAutoWatchReset serverCnxnSocket
"""
"""Keys of Java clients and of Confluent's image that are often copied into a server's file."""
# fmt: off
UNNEEDED: Final = frozenset(
    key
    for keys in (
        _ENSEMBLE, _STORAGE, _SESSIONS_AND_ACCESS, _THROTTLES,
        _JAVA, _HEADINGS, _MISSPELT, _OTHER_PROGRAMS,
    )
    for key in keys.split()
)

KAFKA_CLIENT_KEYS: Final = frozenset(
    {
        *(
            f"ssl.{store}store.{name}"
            for store in ("key", "trust")
            for name in ("location", "password", "type")
        ),
        "ssl.client.enable", "ssl.cipher.suites", "ssl.enabled.protocols", "ssl.crl.enable",
        "ssl.ocsp.enable", "ssl.endpoint.identification.algorithm",
    }
)
"""With `PREFIX`, these keys configure a Kafka broker's own TLS connection to ZooKeeper."""
# fmt: on

UNNEEDED_PREFIXES: Final = (
    "commitProcessor.",
    "jvm.pause.",
    "kerberos.",
    "log4j.",
    "netty.",
    "nio.",
    "pathStats.",
)


UNENFORCED: Final = {
    "datadir.autocreate": "a missing data directory is always created",
    "request_throttle_max_requests": "use globalOutstandingLimit to limit pending writes",
}
"""The warning for each key. It is omitted if the key's value is in `FULFILLED`."""

_NO_LIMIT = frozenset({"", "0", "-1"})

FULFILLED: Final[dict[str, frozenset[str]]] = {
    "client.certReload": frozenset({"true", "false"}),
    "datadir.autocreate": frozenset({"true"}),
    "digest.enabled": frozenset({"true"}),
    "electionAlg": frozenset({"3"}),
    "forceSync": frozenset({"yes", "true", "false"}),
    "leaderServes": frozenset({"yes", "true", "false"}),
    "multiAddress.enabled": frozenset({"false"}),
    "peerType": frozenset({"participant"}),
    "request_throttle_max_requests": _NO_LIMIT,
    "snapshot.trust.empty": frozenset({"false"}),
    "sslQuorumReloadCertFiles": frozenset({"true", "false"}),
    "syncEnabled": frozenset({"true"}),
}
"""Values (in lower case) for which no message is logged, mostly because coord behaves that way. ZooKeeper
disables `forceSync` and `leaderServes` only for `no`, not for `false`. Certificates are always reloaded."""

_NO_SASL = "members cannot authenticate with SASL"

WITHOUT_EFFECT: Final = {
    "quorum.auth.enableSasl": _NO_SASL,
    "quorum.auth.serverRequireSasl": _NO_SASL,
    "quorum.auth.learnerRequireSasl": _NO_SASL,
    "requireClientAuthScheme": "has no effect, as in ZooKeeper",
}
"""Maps each authentication key that coord does not implement to the reason in its warning or error."""
