"""New pods of a gang that has a place follow the same rules and wishes as its first ones."""

from dataclasses import replace

import pytest

from scheduler.core.gang import events
from scheduler.core.model import gangs, requests
from tests.core.gang.constraints.node_pools import core, pools
from tests.core.gang.spread_checks import GPUS
from tests.support.small_core import NAMES, gpus

SMALL = gangs.Role("small", 2, requests.PodRequest(gpus=1))


def test_roles_change_places_in_a_gang_that_is_placed_anew() -> None:
    roles = (SMALL, gangs.Role("large", 1, requests.PodRequest(gpus=GPUS)))
    rule = gangs.LabelRule("pool", "even", ("small", "large"), 1, (("a", 0), ("b", 0), ("c", 0)))
    machine, gang = core(), gangs.Gang("g", roles, label_rules=(rule,))
    for name, free in zip(NAMES, (2, GPUS, 1, 0, 1, 0), strict=True):
        machine.handle(events.Occupied(name, name, gpus((1 << GPUS - free) - 1)), 0)
    machine.handle(events.GangSubmitted(gangs.Gang("g", (SMALL,))), 0)
    machine.handle(events.Bound("g"), 0)
    said = machine.handle(events.GangChanged(gang, (-1, -1, -1)), 1)
    assert not {"Wait", "Evict"} & {type(effect).__name__ for effect in said}
    assert pools(machine, "g") == "abc"


@pytest.mark.parametrize("soft", [False, True])
def test_a_limit_of_one_role_holds_for_its_new_pod_and_not_for_that_of_another(soft: bool) -> None:
    machine, gang = core(), gangs.Gang("g", (SMALL, replace(SMALL, name="other")))
    machine.handle(events.GangSubmitted(gang), 0)
    [first] = set(machine.placed_gangs["g"].placement.nodes)
    full = tuple((name, 1) for name in NAMES[:-1])
    rule = gangs.Balance("node", "disks", most=1, soft=soft, there=full, for_roles=("small",))
    machine.handle(events.GangChanged(replace(gang, balances=(rule,)), (0, -1, 2, -1)), 1)
    assert [grant.node for grant in machine.placed_gangs["g"].placement.grants] == [first, len(NAMES) - 1, first, first]
