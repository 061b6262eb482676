"""Generates the bodies of reconfig requests. Their hosts are only text, and are never resolved."""

from __future__ import annotations

from coord.wire.records import ReconfigRequest
from tests.robustness.odd_requests.values import LONGS, NUMERALS, WORDS, Chooser

ESCAPES = (r"\n", r"\r", r"\\", r"\ ", r"\u002c", r"\u0000", r"\ud800", r"\udc80", r"\\u003b", "\\\n", r"\:")
HOSTS = (
    *("0.0.0.0", "[::]", "[::1]", "::1", "localhost", "a..b", "[ ]", "[a;b]", "[a|b]", "[[a]", "a|b"),
    *("$HOST", "[skipACL]", "[fe80::1%x]", "[clientPortAddress]", "http://a"),
)


class ReconfigGrammar(Chooser):
    def body(self) -> bytes:
        version = self.mostly(-1, [-1, self.pick(LONGS)])
        odd_lines = self.mostly([], [[self._odd_line()]])
        if self.chance(0.5):
            separator = self.pick([",", "\n", "\r\n"])
            members = separator.join(self._full_list() + odd_lines)
            return ReconfigRequest(None, None, members, version).encode()
        joining = self.some(lambda: self._server(self.pick([0, 1, 3, 4, 4, 5])), (0, 1, 1, 2)) + odd_lines
        leaving = self.some(lambda: self._numeral(self.rng.randint(1, 6)), (0, 0, 0, 1, 3))
        return ReconfigRequest(",".join(joining) or None, ",".join(leaving) or None, None, version).encode()

    def _full_list(self) -> list[str]:
        ids = self.mostly([1, 2, 3], [[1], [1, 2], [4, 5], [1, 2, 3, 4], [1, 1, 2]])
        lines = [self._server(member) for member in ids]
        groups = self.pick([[], [], [ids], [ids[:1], ids[1:]], [[member] for member in ids], [ids, ids]])
        for number, group in enumerate(groups):
            members = ":".join(map(self._numeral, group))
            lines.append(f"group.{self._numeral(number)}={members}")
        if self.chance(0.5):
            lines += [f"weight.{member}={self._numeral(self.pick([0, 1, 5]))}" for member in ids]
        return lines

    def _server(self, member: int) -> str:
        host = self._host(f"m{member}")
        ports = f"{self._numeral(2888)}:{self._numeral(3888)}"
        role = self.mostly(":observer" if member > 3 else "", ["", ":observer", ":OBSERVER", ":voter", ":"])
        client_address = self.pick([f";{self._numeral(2181)}", f";{self._host('c')}:2181", ";2181", ""])
        return f"server.{self._numeral(member)}={host}:{ports}{role}{client_address}"

    def _odd_line(self) -> str:
        setting = self.pick(["admin.enableServer=false", "skipACL=no", "tickTime=1", "1=a:1:2"])
        key = f"{self.pick(['server', 'group', 'weight'])}.{self.pick(ESCAPES)}"
        version = f"version={self.pick(NUMERALS)}"
        return self.pick([version, setting, f"#{setting}", key + setting, self._server(1), self.pick(WORDS)])

    def _host(self, usual: str) -> str:
        odd = self.pick(WORDS + ESCAPES * 2)
        return self.mostly(usual, [self.pick(HOSTS), odd, usual + odd, f"[{odd}]"])

    def _numeral(self, usual: int) -> str:
        return self.mostly(str(usual), [str(usual), self.pick(NUMERALS)])
