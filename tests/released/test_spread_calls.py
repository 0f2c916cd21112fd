"""The calls by which release f5088670 counted topology spread still give their results."""

import numpy as np
import pytest

from scheduler.core.gang import events
from scheduler.core.gang.constraints import excluded_domains, spread_distribution
from scheduler.core.model import gangs
from tests.support.small_core import core, gang

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def test_pods_are_counted_and_shared_out() -> None:
    machine, rule = core(), gangs.Balance("rack", "web", skew=1)
    machine.handle(events.GangSubmitted(gang("a", 1, 1, balances=(rule,))), 0)
    fleet = machine.scoring.topology
    counts = excluded_domains.pods_by_domain(gang("b", 3, 1), rule, machine.held, fleet)
    assert sorted(counts.values()) == [0, 1]

    arrays = spread_distribution.Rule(fleet.tree.levels.index("rack"), *np.array(list(counts.items())).T, skew=1)
    shares = spread_distribution.share(fleet.tree, np.full(len(fleet.tree.names), 9), 3, [arrays], [])
    assert dict(shares) == {vertex: 2 - pods for vertex, pods in counts.items()}


def test_the_limit_of_one_domain() -> None:
    spread = gangs.Balance("rack", "web", skew=2, wanted=3)
    assert [excluded_domains.most_in_one(spread, domains) for domains in (2, 3)] == [2, 0]
    assert excluded_domains.most_in_one(gangs.Balance("rack", "web", most=1), 3) == 1
