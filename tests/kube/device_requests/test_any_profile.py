"""Requests that several MIG profiles suit: beside other requests, above the size of a claim, and on many nodes."""

import pytest

from scheduler.kube.device_requests import device_assignment, needs
from scheduler.model import claims
from scheduler.placement import device_choice
from scheduler.snapshot import demands, snapshots
from tests.kube import fleets
from tests.kube.cluster.test_fleet import MUSTER
from tests.kube.device_requests.test_mixed_partitions import EVERY, MIXED, partitioned
from tests.kube.device_requests.test_pod_requests import MIG, OURS, asks, cut


def test_a_request_for_any_profile_gets_that_of_another_request() -> None:
    fleet = fleets.told(cut("a0"))
    named = fleets.exactly("named", MIG, 1, f"{OURS}.profile == '3g.40gb'")
    specs = {"c": fleets.spec(fleets.exactly("any", MIG), named)}
    wanted, own = asks(specs["c"], of=fleet), fleet.machine("a0")
    assert own is not None and (wanted.mig, wanted.gpus) == ("3g.40gb", 2)
    snapshot = snapshots.empty(fleet.compile(MUSTER).topology)
    [grant] = device_choice.grants(snapshot, demands.compile_demand(snapshot.topology, wanted), 0, 1, "first-fit")
    granted = device_assignment.Granted(grant, [])
    rows = device_assignment.assign(specs, fleets.device_classes(), fleet.catalog(), own, granted)["c"]
    assert claims.held(own.topology, rows).partitions == grant.partitions


@pytest.mark.parametrize("count", [2, 3])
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
