"""Fixed seeds of the requests with odd values, and tests of the generator and its checks."""

import logging
from collections import Counter
from random import Random

import pytest

from coord.config import Config
from coord.replica.members import membership
from coord.wire.jute import Reader
from coord.wire.records import REQUEST_OF, Op
from tests.robustness.odd_requests.ensemble import Ensemble
from tests.robustness.odd_requests.grammar import Grammar
from tests.robustness.odd_requests.logged_tracebacks import raise_logged_exceptions
from tests.robustness.odd_requests.member import Member
from tests.robustness.odd_requests.run import run_seed

SEEDS = 80
SHARDS = 4


@pytest.mark.slow
@pytest.mark.parametrize("shard", range(SHARDS))
def test_no_request_ends_a_member(shard):
    events = Counter()
    for seed in range(shard, SEEDS, SHARDS):
        print(f"python -m tests.robustness.odd_requests --seed {seed}")
        events += run_seed(seed)
    assert events["installed snapshots"] > 0
    assert events["requests in read-only mode"] > 0


def test_every_opcode_has_a_rule_that_generates_well_formed_requests():
    requests = [rule() for rule in Grammar(Random(0)).rules for _ in range(80)]
    missing = set(Op) - {op for op, _ in requests}
    assert not missing, "add a rule for each of these opcodes to Grammar.rules"
    for op, body in requests:
        if op in REQUEST_OF:
            REQUEST_OF[op].decode(Reader(body))


@pytest.mark.slow
def test_a_logged_traceback_fails_the_seed():
    def log_like_the_leader(line):
        try:
            raise LookupError("a bug in the validation")
        except LookupError:
            membership.log.exception("refusing a reconfig request")

    with pytest.raises(LookupError, match="caught this exception, and logged: refusing a reconfig"):
        run_seed(0, log_like_the_leader)


def test_the_logger_is_restored_after_a_success_and_after_a_failure():
    logger = logging.getLogger("coord")
    before = (logger.level, logger.propagate, list(logger.handlers))
    with raise_logged_exceptions():
        membership.log.error("an error without a traceback is not a failure")
    with pytest.raises(LookupError), raise_logged_exceptions():
        raise LookupError
    assert (logger.level, logger.propagate, logger.handlers) == before


def test_a_change_that_is_not_in_the_log_is_detected():
    member = Member(Config(), tree_step=1000)
    Ensemble([member]).advance(1)
    member.check_restarts()
    member.replica.machine.sessions.add(9, 5000)
    with pytest.raises(AssertionError, match="a restart from the log changes the state"):
        member.check_restarts()


@pytest.mark.slow
def test_a_seed_can_be_replayed():
    first = []
    second = []
    assert run_seed(1, first.append) == run_seed(1, second.append)
    assert first == second
