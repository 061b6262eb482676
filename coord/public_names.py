"""The names that `coord` exports. `coord.__getattr__` imports this module when the first one is used."""

from coord.client.client import Client, connect
from coord.client.compound_operations import (
    filter_persistent as filter_persistent,  # for recipes and commands
)
from coord.client.compound_operations import first_children as first_children  # for recipes
from coord.client.compound_operations import get_many as get_many  # for recipes and commands
from coord.client.compound_operations import is_standalone as is_standalone  # for recipes
from coord.client.compound_operations import owner_names as owner_names  # for recipes and commands
from coord.client.compound_operations import read_many as read_many  # for recipes and commands
from coord.client.compound_operations import read_or_watch as read_or_watch  # for recipes and commands
from coord.client.compound_operations import select_children as select_children  # for recipes
from coord.client.compound_operations import siblings_at_deletion as siblings_at_deletion  # for recipes
from coord.client.connection.hosts import Hosts as Hosts  # for plugins
from coord.client.connection.hosts import connect_string as connect_string  # for plugins
from coord.client.connection.session_guard import Guard, LiveSession, Loss
from coord.client.contender_creation import create_and_list as create_and_list  # for recipes
from coord.client.contender_creation import should_create_early as should_create_early  # for recipes
from coord.client.deletion_watch import DeletionWatch as DeletionWatch  # for recipes
from coord.client.janitor import Janitor
from coord.client.lazy_client import LazyClient
from coord.client.observer import Acquisition as Acquisition  # for recipes
from coord.client.observer import Observer
from coord.client.operations import GetChildren, GetData
from coord.client.protocol.calls import SessionHandle, SessionState
from coord.client.protocol.requests import CREATOR_ACL, OPEN_ACL, READ_ACL
from coord.client.protocol.requests import check_path as check_path  # for recipes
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
from coord.wire.paths import is_valid as is_valid  # for recipes
from coord.wire.paths import is_valid_name as is_valid_name  # for recipes
from coord.wire.paths import validation_error as validation_error  # for recipes
from coord.wire.records import ACL, CreateMode, EventType, Id, Perms, Stat
from coord.wire.records import ChildSelector as ChildSelector  # for recipes
from coord.wire.records import in_hex as in_hex  # for recipes and commands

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
