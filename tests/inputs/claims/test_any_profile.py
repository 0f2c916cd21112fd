"""Requests that several MIG profiles suit: beside other requests, above the size of a claim, and on many nodes."""

from pathlib import Path

import pytest

from scheduler.core.model import claims, devices
from scheduler.core.placement import device_choice
from scheduler.core.snapshot import demands, snapshots
from scheduler.inputs.claims import device_assignment, needs
from tests.inputs.claims import nvidia_nodes
from tests.inputs.claims.partitioned_nodes import EVERY, MIXED, ONE_GPU, partitioned
from tests.inputs.claims.pod_requests import MIG, OURS, asks, cut
from tests.support import clocks, fleets, live, nvidia_devices
from tests.support.fleets import MUSTER


def test_a_request_for_any_profile_gets_that_of_another_request() -> None:
    fleet = fleets.told(cut("a0"))
    named = fleets.exactly("named", MIG, 1, f"{OURS}.profile == '3g.40gb'")
    specs = {"c": fleets.spec(fleets.exactly("any", MIG), named)}
    wanted, own = asks(specs["c"], of=fleet), fleet.machine("a0")
    assert own is not None and (wanted.mig, wanted.gpus) == ("3g.40gb", 2)
    snapshot = snapshots.empty(fleet.compile(MUSTER).topology)
    [grant] = device_choice.choose_devices_on_node(
        snapshot, demands.compile_pod_request(snapshot.topology, wanted), 0, 1, "first-fit"
    )
    granted = device_assignment.Granted(grant, [])
    rows = device_assignment.assign(specs, fleets.device_classes(), fleet.catalog(), own, granted)["c"]
    assert claims.devices_from_allocations(own.topology, rows).partitions == grant.partitions


@pytest.mark.parametrize("count", [2, 3, 4, 12])
def test_several_requests_for_any_profile_can_have_each(count: int) -> None:
    fleet = fleets.told(cut("a0"))
    single, several = (
        asks(fleets.spec(*(fleets.exactly(f"m{i}", MIG) for i in range(requests))), of=fleet) for requests in (1, count)
    )
    assert [way.mig for way in several.alternatives] == [way.mig for way in single.alternatives]


def test_all_partitions_are_not_planned_on_a_node_with_more_than_a_claim_can_have() -> None:
    sevenths = [("1g.10gb", 19, start, 1) for start in range(7)]
    wanted = asks(EVERY, of=partitioned(many=[sevenths] * 8, few=[MIXED] * 8))
    assert [way.nodes.closed for way in (wanted, *wanted.alternatives)] == [("many",)]


def test_the_partitions_of_equal_nodes_are_compared_once(monkeypatch: pytest.MonkeyPatch) -> None:
    fleet, compared = partitioned(**{f"n{number}": [MIXED] for number in range(20)}), []
    layout = needs._mixed_layout
    monkeypatch.setattr(needs, "_mixed_layout", lambda *given: compared.append(given) or layout(*given))
    assert asks(EVERY, of=fleet).nodes.closed == ()
    assert len(compared) == 1


def test_requests_for_any_profile_on_one_gpu_reach_all_that_it_can_hold() -> None:
    spec = fleets.spec(*(fleets.exactly(f"m{i}", MIG) for i in range(4)), constraints=ONE_GPU)
    wanted = asks(spec, of=fleets.told(cut("a0")))
    ways = {way.mig for way in (wanted, *wanted.alternatives)}
    assert devices.PROFILE_SEPARATOR.join(("1g.10gb", "2g.20gb", "2g.20gb", "2g.20gb")) in ways
    assert not [way for way in ways if "7g" in way]


@clocks.virtual
async def test_a_profile_at_other_slices_of_each_gpu_is_given_out_on_all(tmp_path: Path) -> None:
    places = [(0, "1g.5gb", 19, 0, 1), (0, "2g.10gb", 14, 2, 2), (1, "2g.10gb", 14, 0, 2), (1, "2g.10gb", 14, 4, 2)]
    parts = [nvidia_devices.nvidia_mig(*place) for place in places]
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await nvidia_nodes.publish(home, "mig.nvidia.com", *parts)
        that = {"cel": {"expression": "device.attributes['gpu.nvidia.com'].profile == '2g.10gb'"}}
        await home.create(live.template("part", 1, "mig.nvidia.com", selectors=[that]))
        await home.start()
        await home.create(*(live.pod(name, "g", 3, claim="part") for name in "abc"))
        await home.bound(*"abc")
        given = [device.partition("/")[2] for claim in (await home.claims()).values() for device in claim]
        assert sorted(given) == [part["name"] for part in parts[1:]]
