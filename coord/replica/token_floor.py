"""The operation `raiseTokens`, which makes the zxids of all later writes exceed a given fencing token.

The client's member checks the request, and submits it as a no-op whose body is the token. A leader proposes
that no-op only if its own epoch is later than the token's. Otherwise it skips to the token's epoch and starts
an election, after which the member submits the request again, like any pending write.
docs/design/divergent_histories.md ("Raising tokens") has the details.
"""

from __future__ import annotations

import logging
from typing import Final

from coord.errors import ErrorCode, ProtocolError
from coord.internal.logs import fields
from coord.limits import RAISED_TOKEN_MAX
from coord.replica.clients.session_tracker import avoid_session_ids, epoch_in_session_id
from coord.state.machine import Machine
from coord.wire.jute import pack_int
from coord.wire.log_entry import Batch, Identities
from coord.wire.paths import CONFIG
from coord.wire.records import Op, Perms, RaiseTokensRequest
from coord.zab.history import epoch_of
from coord.zab.peer import Peer

log = logging.getLogger("coord.server")

_NOOP: Final = int(Op.NOOP)
_ELECTIONS_PER_SESSION: Final = 1024
"""An upper estimate of the elections that a session outlives."""


def entry_for_request(body: bytes, identities: Identities, machine: Machine) -> tuple[Op, bytes]:
    """Return the opcode and body to submit for a client's request: a no-op with the token, or an error."""
    if not machine.tree.nodes[CONFIG].acl.allows(Perms.WRITE, identities):
        return Op.ERROR, pack_int(ErrorCode.NO_AUTH)
    try:
        request = RaiseTokensRequest.from_bytes(body)
    except ProtocolError:
        return Op.ERROR, pack_int(ErrorCode.MARSHALLING_ERROR)
    if not 0 <= request.token <= RAISED_TOKEN_MAX:
        return Op.ERROR, pack_int(ErrorCode.BAD_ARGUMENTS)
    return Op.NOOP, request.encode()


def unreached_token(batch: Batch) -> int:
    """Return the highest requested token whose epoch is not before the batch's, or 0 if there is none."""
    highest = 0
    for _, _, op, _, body in batch.requests:
        if op == _NOOP and body:
            highest = max(highest, RaiseTokensRequest.from_bytes(body).token)
    return highest if highest and epoch_of(highest) >= epoch_of(batch.first_zxid) else 0


def elect_above(token: int, peer: Peer, machine: Machine) -> None:
    """Step down as the leader, and make the next leader choose a later epoch than the token's."""
    # The state lacks local sessions, and ended ones whose clients may return, so past epochs count, too.
    used = [*map(epoch_in_session_id, machine.sessions.timeouts), *map(epoch_of, peer.status().lineage.ends)]
    epoch = avoid_session_ids(epoch_of(token), used, _ELECTIONS_PER_SESSION)
    log.info("starting an election to raise the fencing tokens", extra=fields(above=token))
    peer.skip_epochs(epoch)
