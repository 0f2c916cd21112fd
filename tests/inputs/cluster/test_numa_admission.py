"""The prediction of a Topology Manager's answer, and the objects from which its policy is read."""

import pytest
from hypothesis import given, strategies

from scheduler.inputs.cluster import numa_admission
from scheduler.inputs.cluster.numa_admission import Verdict
from scheduler.inputs.objects import numa_zones
from tests.support import topology_managers


@given(
    strategies.sampled_from([(4, 4), (2, 2), (2, 2, 2, 2), (3, 1)]),
    strategies.booleans(),
    strategies.lists(strategies.tuples(strategies.integers(1, 8), strategies.booleans()), max_size=10),
)
def test_a_certain_verdict_is_the_answer_of_a_kubelet_whatever_its_history(capacity, single, steps):
    kubelet = topology_managers.Kubelet(capacity, "single-numa-node" if single else "restricted")
    for number, (count, ends) in enumerate(steps):
        if ends and kubelet.pods:
            del kubelet.pods[list(kubelet.pods)[count % len(kubelet.pods)]]
        running = tuple(sum(taken) for taken in kubelet.pods.values())
        inferred = numa_admission.verdict(capacity, capacity, running, (count,), single)
        known = numa_admission.verdict(capacity, kubelet.free(), (), (count,), single)
        assert known is (Verdict.ADMITS if kubelet.admit(str(number), [count]) else Verdict.REJECTS)
        assert inferred in (known, Verdict.UNSURE)


@pytest.mark.parametrize("coming", [(1, 3, 4), (4, 3, 1)])
def test_the_order_in_which_pods_reach_the_kubelet_is_not_assumed(coming):
    assert numa_admission.verdict((4, 4), (4, 4), (), coming) is Verdict.UNSURE


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"attributes": [{"name": "topologyManagerPolicy", "value": "best-effort"}]}, None),
        ({"attributes": [], "topologyPolicies": ["None"]}, None),
        ({"attributes": [], "topologyPolicies": ["SingleNUMANodePodLevel"]}, (True, True)),
        ({"attributes": [], "topologyPolicies": ["RestrictedContainerLevel"]}, (False, False)),
        ({}, (False, False)),
    ],
)
def test_the_policy_is_read_from_the_attributes_or_the_deprecated_field(fields, expected):
    zones = numa_zones.read(topology_managers.Kubelet((4, 4)).published("n") | fields)
    if expected is None:
        assert not zones.resources
    else:
        assert (zones.is_single_zone, zones.aligns_whole_pods) == expected
        assert zones.resources == {"nvidia.com/gpu": numa_zones.Zones((4, 4), (4, 4), (4, 4))}
