"""A member list for the tests."""

from __future__ import annotations

from coord.config.membership import Membership

TEXT = """\
server.1=a:2888:3888:participant;0.0.0.0:2181
server.2=b:2888:3888:participant
server.3=c:2888:3888:observer;c:2181
version=100000005"""
MEMBERS = Membership.from_text(TEXT)
