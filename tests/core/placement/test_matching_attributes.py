"""All devices of a gang agree on an attribute: against counting what each value offers."""

from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang.constraints import replacements
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, matching_attributes, placements
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets

VERSIONS = ("580.65.6", "580.65.6", "590.1.0", "590.1.0", "590.1.0")


def mixed(gpus: int = 4):
    built = {
        f"n{i}": replace(fleets.machine(f"n{i}", gpus, nics=gpus), driver_version=version)
        for i, version in enumerate(VERSIONS)
    }
    return fleets.fleet({name: ("b0", f"r{i % 2}") for i, name in enumerate(built)}, built)


def alike(gang: gangs.Gang, *attributes: str) -> gangs.Gang:
    return replace(gang, alike=attributes)


@pytest.mark.parametrize(("pods", "fits"), [(2, True), (3, True), (4, False)])
def test_a_gang_keeps_to_one_version_of_the_driver(pods: int, fits: bool) -> None:
    fleet = mixed()
    answer = engine.place(
        snapshots.empty(fleet), alike(fleets.workers(pods, gpus=4), "driverVersion"), fleets.compiled(fleet)
    )
    if fits:
        assert isinstance(answer, placements.Placement)
        assert len({fleet.nodes[grant.node].driver_version for grant in answer.grants}) == 1
    else:
        assert isinstance(answer, reasons.Rejection) and answer.missing == 4, "one pod's GPUs"
        assert "agree on driverVersion; driverVersion 590.1.0 is the closest fit" in refusal_messages.summary(answer)


def test_what_no_device_has_is_refused_for_good() -> None:
    fleet = mixed()
    answer = engine.find_permanent_rejection(alike(fleets.workers(1, gpus=1), "nvlinkDomain"), fleets.compiled(fleet))
    assert (
        answer is not None
        and answer.permanent
        and "which no device in the cluster has" in refusal_messages.summary(answer)
    )


@settings(max_examples=60, deadline=None)
@given(data=strategies.data())
def test_gangs_of_single_gpus_get_one_rail_wherever_there_is_one(data: strategies.DataObject) -> None:
    fleet = mixed()
    snapshot, score = snapshots.empty(fleet), fleets.compiled(fleet)
    for row in range(len(fleet.nodes)):
        taken = data.draw(strategies.integers(0, 15))
        if taken:
            snapshot.take(snapshots.Grant(row, taken, 1000, nic_mask=taken))
    pods = data.draw(strategies.integers(1, 5))
    gang = alike(fleets.workers(pods, gpus=1, nics=1), "rail")

    def rails(row: int, mask: int, nics: int) -> set[str]:
        node = fleet.nodes[row]
        own = [gpu for gpu in node.gpus if mask >> gpu.index & 1] + [nic for nic in node.nics if nics >> nic.index & 1]
        return {matching_attributes.device_attribute_value(node, device, "rail") for device in own}

    room = {}
    for row, node in enumerate(fleet.nodes):
        for rail in range(4):
            free = sum(
                rails(row, 1 << gpu, 0) == {str(rail)} and int(snapshot.free_mask[row]) >> gpu & 1 for gpu in range(4)
            )
            room[rail] = room.get(rail, 0) + min(free, int(snapshot.nic_mask[row]) >> rail & 1)
    answer = engine.place(snapshot, gang, score)
    assert (
        isinstance(answer, placements.Placement)
        == (max(room.values()) >= pods)
        == engine.minimum_size_fits(snapshot, gang, score)
    )
    if isinstance(answer, placements.Placement):
        assert len(set().union(*(rails(grant.node, grant.mask, grant.nic_mask) for grant in answer.grants))) == 1
        more = replace(gang, roles=(replace(gang.roles[0], count=pods + 1),))
        work = fleets.take_all(snapshot, answer.grants)
        wider = replacements.place_missing_pods(work, more, dict(enumerate(answer.grants)), score)
        if isinstance(wider, placements.Placement):
            assert len(set().union(*(rails(grant.node, grant.mask, grant.nic_mask) for grant in wider.grants))) == 1
