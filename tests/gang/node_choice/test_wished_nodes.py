"""A wish to keep the pods of a gang apart leaves the rest of the choice to the engine."""

from dataclasses import replace

import pytest

from scheduler.gang import events
from scheduler.gang.node_choice import separate_roles
from scheduler.model import gangs, requests
from scheduler.snapshot import snapshots
from tests.gang import script

TRAIN = gangs.Gang("train", (gangs.Role("worker", 4, requests.PodRequest(1000, 1024, 1)),))


def nodes_of(gang):
    """Return the nodes of a gang where four racks have one free node each, and a fifth has four."""
    session = script.Session()
    session.run("fleet racks=2,2,2,2,4 gpus=4")
    for rack in range(4):
        session.core.handle(events.Occupied(f"pod/{rack}", f"n{rack}0", snapshots.Grant(0, mask=15, milli=1000)), 0)
    session.core.handle(events.GangSubmitted(gang), 0)
    fleet = session.core.snapshot.topology
    return {fleet.nodes[grant.node].name for grant in session.core.held[gang.name].placement.grants}


@pytest.mark.parametrize("level", ["preferred", "required"])
@pytest.mark.parametrize("limit", ["most", "skew"])
def test_pods_on_separate_nodes_stay_in_one_rack(level, limit):
    wish = gangs.Balance("node", "train", soft=True, **{limit: 1})
    gang = replace(TRAIN, balances=(wish,), constraint=gangs.TopologyConstraint(**{level: "rack"}))
    assert nodes_of(gang) == {"n40", "n41", "n42", "n43"}


def test_no_place_is_sought_for_a_wish_that_the_required_level_rules_out(monkeypatch):
    place, sought = separate_roles.place, []
    monkeypatch.setattr(separate_roles, "place", lambda *call: sought.append(call[1]) or place(*call))
    wish = gangs.Balance("rack", "train", skew=1, soft=True)
    assert nodes_of(replace(TRAIN, balances=(wish,), constraint=gangs.TopologyConstraint(required="rack")))
    assert sought and all(gang.balances == (wish,) for gang in sought)
