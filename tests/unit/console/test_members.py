"""Tests how the console parses the servers' configuration and their responses to four-letter words."""

from __future__ import annotations

from coord.client.connection.hosts import Host
from coord.console.members import client_hosts, list_connections, mean_since, parse_cons
from coord.tools.server_queries import Listings


def test_members_from_the_configuration() -> None:
    told = (
        "server.1=zk1:2888:3888:participant;0.0.0.0:2181\nserver.2=[::1]:2888:3888:observer;2182\nversion=1"
    )
    assert client_hosts(told) == [Host("zk1", 2181), Host("::1", 2182)]
    assert client_hosts(f"{told}\nserver.3=zk3:2888:3888:participant") == []


def test_means_are_computed_between_two_samples() -> None:
    old, new = {"zk_sum_x": "10", "zk_cnt_x": "4"}, {"zk_sum_x": "16", "zk_cnt_x": "6"}
    assert mean_since(new, old, "x") == 3.0
    assert mean_since(old, old, "x") is None
    assert mean_since(old, new, "x") is None  # the counters were reset
    assert mean_since({}, old, "x") is None


def test_the_output_of_cons_is_parsed() -> None:
    """ZooKeeper prefixes an address with a slash. Connections without a session are skipped."""
    answer = (
        " /10.0.0.7:53422[1](queued=2,recved=53,sent=54,sid=0x100abc,est=1766391,avglat=1,maxlat=30)\n"
        " [::1]:40000[0](queued=0,recved=1,sent=0)\n\n"
    )
    assert list(parse_cons(answer)) == [
        {
            "address": "10.0.0.7:53422",
            "session": "0x100abc",
            "since_ms": 1766391,
            "requests": 53,
            "waiting": 2,
            "mean_ms": 1,
            "max_ms": 30,
        }
    ]


def test_clients_are_ranked_by_their_requests_between_two_listings() -> None:
    def cons(**requests: int) -> str:
        return "".join(f" /{name}:1[1](recved={count},sid=0x1)\n" for name, count in requests.items())

    steady, restarted = Host("steady", 2181), Host("restarted", 2181)
    earlier = Listings({steady: cons(idle=9000, busy=10, reset=500, gone=7)})
    later = Listings({steady: cons(idle=9000, busy=110, reset=3, new=20), restarted: cons(unknown=800)})
    clients = list_connections(later, earlier, 2.0)["clients"]
    assert [(client["address"], client["requests_per_s"]) for client in clients] == [
        ("busy:1", 50),
        ("new:1", 10),
        ("idle:1", 0),
        ("unknown:1", None),
        ("reset:1", 0),
    ]
