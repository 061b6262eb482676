"""`coord raise-tokens`: makes all later fencing tokens exceed a given one, and prints the next steps."""

from __future__ import annotations

from typing import Any, Final

from coord import Client, NoAuth
from coord.client.extensions import raise_tokens
from coord.client.local.local_server import parse_local
from coord.tools.command_io import Output
from coord.tools.results import Note, long_json
from coord.wire.records import QuickDataclass
from coord.wire.tokens import epochs_after, precision_note

_NO_AUTH: Final = (
    "only the super user may do this, unless the ACL of /zookeeper/config allows others: pass its "
    "certificate with --tls-cert, or set COORD_AUTH=digest:super:PASSWORD. If there is no super user, "
)
_SUPER_DIGEST: Final = "DigestAuthenticationProvider.superDigest"
_NEXT_STEPS: Final = (
    "Current holders and waiters keep their lower tokens, so restart those programs. Pass the highest token "
    "to any later restore or salvage, with --raise-tokens-above."
)


class RaisedTokens(QuickDataclass):
    """`floor` is a committed zxid, which all later tokens exceed."""

    floor: int

    def text(self) -> str:
        return f"fencing tokens: above {self.floor}, with {epochs_after(self.floor):,} epochs left"

    def json(self) -> dict[str, Any]:
        return {**long_json(above=self.floor), "epochs_left": epochs_after(self.floor)}


def _how_to_define_superuser(hosts: str) -> str:
    local = parse_local(hosts)
    if local is None:
        return f"set {_SUPER_DIGEST} in the zoo.cfg of this server, and restart it"
    directory, _ = local
    return (
        f"create a zoo.cfg with dataDir={directory}, clientPort=0, clientPortAddress=127.0.0.1 and "
        f"{_SUPER_DIGEST}, and repeat this command while `coord serve zoo.cfg` runs. To return to the local "
        f"server, stop `coord serve` and create the empty file {directory}/coord/started-by-programs"
    )


async def run(zk: Client, out: Output, *, above: int) -> None:
    """Raises `NoAuth` and `Unimplemented`."""
    try:
        floor = await raise_tokens(zk, above)
    except NoAuth:
        raise NoAuth(_NO_AUTH + _how_to_define_superuser(zk.hosts)) from None
    out(RaisedTokens(floor))
    out(Note(_NEXT_STEPS))
    if note := precision_note(floor):
        out(Note(note))
