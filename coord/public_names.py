"""The names that `coord` exports. `coord.__getattr__` imports this module when the first one is used.

The names that are marked as undocumented are not in `__all__`, and type checkers do not see them. They remain
because programs for earlier releases may import them. coord itself imports them from their own modules.
"""

from coord.client.client import Client, connect
from coord.client.compound_operations import get_many as get_many  # undocumented
from coord.client.compound_operations import read_many as read_many  # undocumented
from coord.client.compound_operations import read_or_watch as read_or_watch  # undocumented
from coord.client.connection.hosts import connect_string as connect_string  # undocumented
from coord.client.connection.session_guard import Guard, LiveSession, Loss
from coord.client.janitor import Janitor
from coord.client.lazy_client import LazyClient
from coord.client.observer import Acquisition as Acquisition  # undocumented
from coord.client.observer import Observer
from coord.client.operations import GetChildren, GetData
from coord.client.protocol.calls import SessionHandle, SessionState
from coord.client.protocol.requests import CREATOR_ACL, OPEN_ACL, READ_ACL
from coord.client.protocol.watch_table import WatchEvent
from coord.client.transaction import Transaction
from coord.client.watching import Events, Node, Resynced, States, Watch
from coord.errors import (
    ApiError,
    AuthFailed,
    BadArguments,
    BadVersion,
    ClientClosed,
    ConfigError,
    ConnectionLost,
    CoordError,
    DataInconsistency,
    EphemeralOnLocalSession,
    ErrorCode,
    ForkedClient,
    InvalidACL,
    InvalidCallback,
    LocalServerFailed,
    MarshallingError,
    NewConfigNoQuorum,
    NoAuth,
    NoChildrenForEphemerals,
    NodeExists,
    NoNode,
    NotEmpty,
    NotReadOnly,
    NoWatcher,
    OperationTimeout,
    ProtocolError,
    QuotaExceeded,
    ReconfigDisabled,
    ReconfigInProgress,
    RequestFailed,
    RequestTimeout,
    RequestTooLarge,
    RolledBack,
    SessionClosedRequireSaslAuth,
    SessionExpired,
    SessionMoved,
    SystemFailure,
    ThrottledOp,
    Unimplemented,
    UnknownSession,
)
from coord.security.tls_settings import TlsSettings
from coord.wire.records import ACL, CreateMode, EventType, Id, Perms, Stat
from coord.wire.records import in_hex as in_hex  # undocumented

__all__ = [
    "ACL",
    "CREATOR_ACL",
    "OPEN_ACL",
    "READ_ACL",
    "ApiError",
    "AuthFailed",
    "BadArguments",
    "BadVersion",
    "Client",
    "ClientClosed",
    "ConfigError",
    "ConnectionLost",
    "CoordError",
    "CreateMode",
    "DataInconsistency",
    "EphemeralOnLocalSession",
    "ErrorCode",
    "EventType",
    "Events",
    "ForkedClient",
    "GetChildren",
    "GetData",
    "Guard",
    "Id",
    "InvalidACL",
    "InvalidCallback",
    "Janitor",
    "LazyClient",
    "LiveSession",
    "LocalServerFailed",
    "Loss",
    "MarshallingError",
    "NewConfigNoQuorum",
    "NoAuth",
    "NoChildrenForEphemerals",
    "NoNode",
    "NoWatcher",
    "Node",
    "NodeExists",
    "NotEmpty",
    "NotReadOnly",
    "Observer",
    "OperationTimeout",
    "Perms",
    "ProtocolError",
    "QuotaExceeded",
    "ReconfigDisabled",
    "ReconfigInProgress",
    "RequestFailed",
    "RequestTimeout",
    "RequestTooLarge",
    "Resynced",
    "RolledBack",
    "SessionClosedRequireSaslAuth",
    "SessionExpired",
    "SessionHandle",
    "SessionMoved",
    "SessionState",
    "Stat",
    "States",
    "SystemFailure",
    "ThrottledOp",
    "TlsSettings",
    "Transaction",
    "Unimplemented",
    "UnknownSession",
    "Watch",
    "WatchEvent",
    "connect",
]
