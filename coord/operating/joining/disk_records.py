"""Which disk has which id, in the ensemble's own data: ``/zookeeper/disks/3`` has the number of 3's disk.

A record is never deleted. So a disk that comes back after years finds its id free, and no other disk has it.
A member that others have replaced is marked: it may come again by itself. Who was told to leave is not.

Synopsis::

    records = await DiskRecords.read(zk)
    me = await records.register("0123456789abcdef", taken, limit=255)
    await records.mark_replaced(2)
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, Self

from coord.errors import NodeExists
from coord.operating.joining.rules import free_id
from coord.wire.records import ACL, Id, Perms

if TYPE_CHECKING:
    from coord.client.client import Client
    from coord.state.machine import Machine

PATH: Final = "/zookeeper/disks"
_REPLACED: Final = " replaced"
_READ_ONLY: Final = [ACL(Perms.READ, Id("world", "anyone"))]


def drop_records(machine: Machine) -> bool:
    """Delete the records from a state that becomes a new ensemble, and return whether there were any. The old
    disks cannot join that ensemble, so their ids are free again."""
    paths = [path for path in machine.tree.nodes if path.startswith(f"{PATH}/")]
    for path in sorted(paths, reverse=True):
        machine.tree.remove(path, machine.zxid)
    return bool(paths)


class DiskRecords:
    def __init__(self, zk: Client, known: dict[int, str]) -> None:
        self._zk = zk
        self._known = known

    @classmethod
    async def read(cls, zk: Client) -> Self:
        """Read them, as the super user."""
        try:
            await zk.create(PATH, acl=_READ_ONLY)
        except NodeExists:
            pass
        names = [int(name) for name in await zk.children(PATH) if name.isdecimal()]
        return cls(zk, {one: (await zk.get(f"{PATH}/{one}"))[0].decode() for one in names})

    def id_of(self, disk: str) -> int | None:
        return next((one for one, text in self._known.items() if text.removesuffix(_REPLACED) == disk), None)

    def has_other(self, member: int, disk: str) -> bool:
        """Whether the member's id belongs to another disk than this one."""
        return self._known.get(member, disk).removesuffix(_REPLACED) != disk

    def was_replaced(self, member: int) -> bool:
        return self._known.get(member, "").endswith(_REPLACED)

    async def register(self, disk: str, taken: Collection[int], limit: int) -> int:
        """Return the id of this disk, a new one if it has none. `taken` belong to others. Raises `CoordError`
        if there is none left."""
        while (found := self.id_of(disk)) is None:
            one = free_id({*taken, *self._known}, limit)
            try:
                await self._zk.create(f"{PATH}/{one}", disk.encode(), acl=_READ_ONLY)
                self._known[one] = disk
            except NodeExists:  # another disk was faster, or this is the second attempt
                self._known[one] = (await self._zk.get(f"{PATH}/{one}"))[0].decode()
        return found

    async def note(self, member: int, disk: str) -> None:
        """The member is in the list, with this disk."""
        if self._known.get(member) != disk:
            await self._write(member, disk)

    async def mark_replaced(self, member: int) -> None:
        await self._write(member, self._known.get(member, "").removesuffix(_REPLACED) + _REPLACED)

    async def _write(self, member: int, text: str) -> None:
        try:
            await self._zk.create(f"{PATH}/{member}", text.encode(), acl=_READ_ONLY)
        except NodeExists:
            await self._zk.set(f"{PATH}/{member}", text.encode())
        self._known[member] = text
