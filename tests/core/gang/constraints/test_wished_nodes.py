"""A wish to keep the pods of a gang apart leaves the rest of the choice to the engine."""

from collections import Counter
from dataclasses import replace

import pytest

from scheduler.core.gang import events
from scheduler.core.gang.constraints import separate_roles
from scheduler.core.model import gangs, node_constraints, requests
from scheduler.core.snapshot import snapshots
from tests.core.gang import script

TRAIN = gangs.Gang("train", (gangs.Role("worker", 4, requests.PodRequest(1000, 1024, 1)),))


def nodes_of(gang):
    """Return the nodes of a gang where four racks have one free node each, and a fifth has four."""
    session = script.Session()
    session.run("fleet racks=2,2,2,2,4 gpus=4")
    for rack in range(4):
        session.core.handle(events.Occupied(f"pod/{rack}", f"n{rack}0", snapshots.Grant(0, mask=15, milli=1000)), 0)
    session.core.handle(events.GangSubmitted(gang), 0)
    fleet = session.core.snapshot.topology
    return {fleet.nodes[grant.node].name for grant in session.core.placed_gangs[gang.name].placement.grants}


@pytest.mark.parametrize("level", ["preferred", "required"])
@pytest.mark.parametrize("limit", ["most", "skew"])
def test_pods_on_separate_nodes_stay_in_one_rack(level, limit):
    wish = gangs.Balance("node", "train", soft=True, **{limit: 1})
    gang = replace(TRAIN, balances=(wish,), constraint=gangs.TopologyConstraint(**{level: "rack"}))
    assert nodes_of(gang) == {"n40", "n41", "n42", "n43"}


def test_no_place_is_sought_for_a_wish_that_the_required_level_rules_out(monkeypatch):
    place, sought = separate_roles.place_under_all_hard_rules, []
    monkeypatch.setattr(
        separate_roles, "place_under_all_hard_rules", lambda *call: sought.append(call[1]) or place(*call)
    )
    wish = gangs.Balance("rack", "train", skew=1, soft=True)
    assert nodes_of(replace(TRAIN, balances=(wish,), constraint=gangs.TopologyConstraint(required="rack")))
    assert sought and all(gang.balances == (wish,) for gang in sought)


APART = gangs.Balance("node", "train", most=1, soft=True)


def counts(*several):
    """Return the pods of the last of some gangs by node, in two racks of four nodes."""
    session = script.Session()
    session.run("fleet racks=4,4 gpus=4")
    for gang in several:
        session.core.handle(events.GangSubmitted(gang), 0)
    placed, fleet = session.core.placed_gangs[gang.name], session.core.snapshot.topology
    assert placed.gang == gang
    return Counter(fleet.nodes[grant.node].name for grant in placed.placement.grants)


def test_a_gang_does_not_crowd_on_the_last_node_without_its_like():
    first = gangs.Gang("first", (replace(TRAIN.roles[0], count=7),), balances=(APART,))
    assert max(counts(first, replace(TRAIN, balances=(APART,))).values()) <= 2


@pytest.mark.parametrize("rack", "01")
@pytest.mark.parametrize("wish", [APART, replace(APART, most=0, skew=1)])
def test_a_replica_goes_near_its_partner_and_its_pods_stay_apart(rack, wish):
    role = replace(TRAIN.roles[0], count=1)
    partner = gangs.Gang("prefill", (role,), within=f"n{rack}0", replica=gangs.Replica("chat", "prefill"))
    gang = gangs.Gang(
        "decode", (replace(role, count=3),), balances=(wish,), replica=gangs.Replica("chat", "decode", False)
    )
    assert [node[1] for node in counts(partner, gang)] == [rack] * 3


@pytest.mark.parametrize(("liked", "got"), [(("n02", "n03"), 2), (("n12", "n13"), 2), (("n03", "n13"), 1)])
def test_a_gang_that_is_too_large_for_its_preferred_nodes_takes_those_of_one_rack(liked, got):
    term = (node_constraints.Requirement(node_constraints.NODE_NAME_FIELD, "In", liked, field=True),)
    pod = requests.PodRequest(gpus=4, nodes=node_constraints.NodeConstraints(preferred=((1, term),)))
    gang = gangs.Gang("g", (gangs.Role("worker", 3, pod),), constraint=gangs.TopologyConstraint("rack"))
    assert len(counts(gang).keys() & liked) == got
