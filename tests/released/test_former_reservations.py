"""The four kinds of reserved capacity of release f5088670 can still be read and set."""

from dataclasses import replace

import pytest

from scheduler.core.gang import decision_machine, events, queue_config
from scheduler.core.gang.constraints import excluded_domains
from scheduler.core.gang.reservations import reserved_nodes, reserved_quotas
from tests.support.small_core import NAMES, core, gang, led

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def test_nodes_and_quota_of_a_starving_gang() -> None:
    machine = core(patience_s=5, quotas=(queue_config.Quota("default", 99),), mode="skip")
    for now, asked in ((0, gang("runs", 1)), (1, gang("large", 6)), (10, gang("late", 1))):
        machine.handle(events.GangSubmitted(asked), now)
    large, late = machine.queue.waiting.values()
    assert machine.drain == excluded_domains.Drain("large", large.key, frozenset(NAMES))
    assert machine.drain == excluded_domains.drain(machine.search, large, machine.held)
    assert (
        reserved_nodes.keep(
            machine.search, large, large.gang, [(70.0, machine.held["runs"].placement.grants)], 10
        ).until
        == 70
    )
    assert machine.is_kept_out(late.gang, late.key, None) and not machine.is_kept_out(large.gang, large.key, None)
    assert machine.kept_quotas == reserved_quotas.of(machine) and machine.kept_quotas["large"].concerns(late.gang)
    other = decision_machine.Machine(machine.scoring, drain=machine.drain)
    assert other.keeps_out(late.key, None)


def test_nodes_for_followers() -> None:
    machine = core()
    machine.handle(events.GangSubmitted(led("first", 1)), 0)
    assert machine.keeping_for_followers(gang("other", 1), (0, 0.0, 2)) == [machine.followed["first"]]
    assert machine.followed["first"].stays == (-1, -1) and not machine.short
    machine.followed = {}
    assert not machine.reservations


def test_a_follower_without_parents_is_known_by_its_name() -> None:
    machine = core()
    machine.handle(events.GangSubmitted(replace(led("first", 1), within="b0/r0")), 0)
    machine.handle(events.GangSubmitted(replace(gang("first.0", 2, 4, within="b0/r0"), parents=())), 1)
    assert "first.0" in machine.held
