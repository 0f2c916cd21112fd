"""Decisions: plans rule, devices decide where there is none, and asking changes nothing."""

import dataclasses
import json

import pytest

from scheduler.common.http import extender_messages
from scheduler.core.model import requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import device_order, node_slices
from scheduler.core.placement import scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import snapshots
from scheduler.endpoints.extender import answers, extenders, first_fit
from scheduler.inputs import policies
from tests.core.placement import fleets
from tests.endpoints import given

NAMES = ["n-0", "n-1", "n-2"]


def test_a_planned_pod_goes_to_its_node_only() -> None:
    decided = dataclasses.replace(given.decided(), plans={"u": "n-1"})
    verdict = decided.filter(given.pod(1), NAMES)
    assert verdict.feasible == ["n-1"] and not verdict.failed
    assert set(verdict.hopeless) == {"n-0", "n-2"} and "n-1" in verdict.hopeless["n-0"]
    assert decided.ranks(given.pod(1), NAMES).places.tolist() == [0, 1, 0]
    assert decided.preempt(given.pod(1), dict.fromkeys(NAMES, ("v",))) == {"n-1": ()}
    assert decided.preempt(given.pod(1), {"n-0": ("v",)}) == {}
    short = dataclasses.replace(decided, overcommitted_nodes={"n-1"})
    assert short.preempt(given.pod(1), dict.fromkeys(NAMES, ("v",))) == {"n-1": ("v",)}
    assert dataclasses.replace(short, plans={"u": "n-1", "v": "n-1"}).preempt(given.pod(1), {"n-1": ("v",)}) == {
        "n-1": ()
    }
    assert decided.filter(given.pod(1), ["n-0"]).feasible == []


def test_a_pod_that_asks_nothing_of_us_passes_through() -> None:
    decided = given.decided()
    verdict = decided.filter(given.pod(), ["n-0", "cpu-node"])
    assert verdict.feasible == ["n-0", "cpu-node"] and not verdict.failed and not verdict.hopeless
    assert decided.ranks(given.pod(), NAMES).places.tolist() == [0, 0, 0]
    assert decided.preempt(given.pod(), {"cpu-node": ("v",)}) == {"cpu-node": ("v",)}
    assert dataclasses.replace(decided, plans={"v": "n-0"}).preempt(given.pod(), {"n-0": ("v",)}) == {}


def test_every_node_that_falls_has_its_reason() -> None:
    decided = given.decided(4)
    decided.snapshot.take(snapshots.Grant(0, 0b0111, 1000))
    decided.snapshot.set_schedulable(2, False)
    verdict = decided.filter(given.pod(2), [*NAMES, "n-3", "cpu-node"])
    assert verdict.feasible == ["n-1", "n-3"]
    assert verdict.failed == {"n-0": answers.TAKEN}
    assert verdict.hopeless == {"n-2": answers.DOWN, "cpu-node": answers.NO_GPU_NODE}
    assert decided.filter(given.pod(99), ["n-1"]).hopeless == {"n-1": answers.UNSUITED}


def test_a_preemptor_gets_its_node_although_muster_still_counts_the_victim() -> None:
    decided, pod = given.decided(), given.pod(2)
    for row in range(3):
        decided.snapshot.take(snapshots.Grant(row, 0b0111, 1000))
    pod.status = extender_messages.PodStatus(nominated_node_name="n-1")
    assert decided.filter(pod, NAMES).feasible == ["n-1"]
    decided.snapshot.set_schedulable(1, False)
    assert decided.filter(pod, NAMES).feasible == []


def test_scores_are_a_total_order_and_the_first_is_what_first_fit_suits() -> None:
    """Both have a bridged pair and one more GPU free; on n-0 first fit takes two that no bridge joins."""
    decided = given.decided(2)
    order = device_order.order_gpus_for_first_fit(catalog.build_node_of_model("a100-pcie-pairs", "n"))
    decided.snapshot.take(snapshots.Grant(0, 1 << order[1], 1000))
    decided.snapshot.take(snapshots.Grant(1, 1 << order[3], 1000))
    first, second = decided.ranks(given.pod(2), ["n-0", "n-1"]).places.tolist()
    assert second > first > 0


def test_scores_follow_the_snapshot_and_asking_changes_nothing() -> None:
    decided = given.decided(3, policy="best-fit")
    version, free = decided.snapshot.version, decided.snapshot.gpu_free.copy()
    before = decided.ranks(given.pod(1), NAMES).places.tolist()
    assert sorted(before) == [1, 2, 3] and decided.ranks(given.pod(1), NAMES).places.tolist() == before
    assert decided.snapshot.version == version and (decided.snapshot.gpu_free == free).all()
    worst = before.index(1)
    decided.snapshot.take(snapshots.Grant(worst, 1, 1000))
    after = decided.ranks(given.pod(1), NAMES).places.tolist()
    assert after[worst] == 3, "best fit prefers the node that was begun"


def test_unknown_nodes_score_nothing() -> None:
    assert given.decided().ranks(given.pod(1), ["n-0", "cpu-node"]).places.tolist()[1] == 0


def test_victims_must_free_capacity_and_gangs_are_spared() -> None:
    decided = given.decided(3)
    full = (1 << int(decided.snapshot.topology.gpus[0])) - 1
    grants = {f"v-{node}": snapshots.Grant(node, full, 1000) for node in range(3)}
    for grant in grants.values():
        decided.snapshot.take(grant)
    alone = {"v-0": answers.EvictionUnit(("v-0",), (grants["v-0"],))}
    decided = dataclasses.replace(decided, eviction_units=alone, plans={"v-2": "n-2"})
    version = decided.snapshot.version
    candidates = {"n-0": ["v-0", "v-0"], "n-1": ["stranger"], "n-2": ["v-2"], "cpu-node": ["v-0"]}
    assert decided.preempt(given.pod(1), candidates) == {"n-0": ["v-0", "v-0"]}
    assert decided.preempt(given.pod(1), {"n-1": []}) == {} and decided.snapshot.version == version


def test_a_gang_is_a_victim_whole_or_not_at_all() -> None:
    decided = given.decided(2)
    both = tuple(snapshots.Grant(0, 0b11 << 2 * i, 1000) for i in range(2))
    for grant in both:
        decided.snapshot.take(grant)
    gang = answers.EvictionUnit(("a", "b"), both)
    decided = dataclasses.replace(decided, eviction_units={"a": gang, "b": gang}, plans={"a": "n-0", "b": "n-0"})
    assert decided.preempt(given.pod(3), {"n-0": ["a"]}) == {}
    assert decided.preempt(given.pod(3), {"n-0": ["b", "a"]}) == {"n-0": ["b", "a"]}
    assert decided.preempt(given.pod(), {"n-0": ["a"]}) == {}, "neither for a pod that asks nothing of us"


@pytest.mark.parametrize(
    ("owner", "priority", "evicts"),
    [("DaemonSet", 10, True), ("Job", 2_000_000_000, True), ("Job", 1_000_000_000, False)],
)
def test_what_a_node_or_the_cluster_needs_may_evict_a_part_of_a_gang(owner: str, priority: int, evicts: bool) -> None:
    gang = answers.EvictionUnit(("a", "b"), ())
    decided = dataclasses.replace(
        given.decided(2), eviction_units={"a": gang, "b": gang}, plans={"a": "n-0", "b": "n-1"}
    )
    pod = {"metadata": {"uid": "u", "ownerReferences": [{"kind": owner}]}, "spec": {"priority": priority}}
    asked = extender_messages.read_preemption(json.dumps({"Pod": pod}).encode())
    assert decided.preempt(asked.pod, {"n-0": ["a"]}) == ({"n-0": ["a"]} if evicts else {})


def test_prioritize_ranks_as_the_engine_does_scarcity_and_all() -> None:
    """One machine has been begun. Where whole machines are wanted, the pod goes there; the price of opening decides it."""
    names = [f"n-{i}" for i in range(4)]
    whole = targets.TargetWorkload((targets.TargetItem(requests.PodRequest(gpus=4, gpu_milli=1000), 3),))
    decided = given.decided(4)
    chosen = policies.load("muster")
    tight = dict.fromkeys(("fragmentation", "stranded", "left", "open"), 0)
    pods = chosen.spec.pods.model_copy(update={"weights": chosen.spec.pods.weights | tight | {"scarcity": 4000}})
    chosen = chosen.model_copy(update={"spec": chosen.spec.model_copy(update={"pods": pods})})
    priced = scorings.compile_scoring(chosen, decided.snapshot.topology, whole)
    for node, mask in ((0, 0b0101), (2, 0b0110)):
        decided.snapshot.take(snapshots.Grant(node, mask, 1000))
    decided = dataclasses.replace(decided, score=priced)
    wanted = priced.compile_request(decided.wanted(given.pod(2)))
    scarcity = priced.empty_node_penalty_by_node(decided.snapshot, wanted)
    assert scarcity[1] > 0 and scarcity[0] == 0
    engine = [place.node for place in priced.list_best_nodes(decided.snapshot, wanted, 0, 4, 4)]
    ranks = decided.ranks(given.pod(2), names).places.tolist()
    assert sorted(range(4), key=lambda n: -ranks[n]) == engine and len(set(ranks)) == 4
    plain = priced.up_to_date_node_costs(decided.snapshot, wanted).cost
    assert sorted(range(4), key=lambda n: (int(plain[n]), int(decided.snapshot.topology.tie[n]))) != engine


@pytest.mark.parametrize(("kinds", "best"), [("hgx-h100 hgx-h100", "n-3"), ("hgx-h100 dgx-a100", "n-0")])
def test_prioritize_prefers_a_faster_gpu_and_else_the_rack_in_use(kinds: str, best: str) -> None:
    built = {f"n-{i}": catalog.build_node_of_model(kinds.split()[i % 2], f"n-{i}") for i in range(4)}
    fleet = fleets.fleet({name: ("b", f"r{i % 2}") for i, name in enumerate(built)}, built)
    score = scorings.compile_scoring(policies.load("muster"), fleet)
    decided = answers.ExtenderAnswers(snapshots.empty(fleet), score, {}, {}, given.wanted)
    decided.snapshot.take(snapshots.Grant(fleet.row["n-1"], 255, 1000))
    assert f"n-{decided.ranks(given.pod(1), list(built)).places.argmax()}" == best


def test_a_candidate_without_victims_stays_where_there_is_capacity() -> None:
    request = extender_messages.ExtenderPreemptionArgs(
        given.pod(1), None, {"n-0": extender_messages.MetaVictims(None, 0)}
    )
    result = extenders.preempted(given.decided(), request)
    assert result.node_name_to_meta_victims == {"n-0": extender_messages.MetaVictims([], 0)}


def test_no_candidate_loses_all_its_victims() -> None:
    """kube-scheduler drops such a node, or fails the preemption: "expected at least one victim pod"."""
    planned = dataclasses.replace(given.decided(), plans={"u": "n-1"})
    victims = {name: extender_messages.MetaVictims([extender_messages.MetaPod("v")], 1) for name in NAMES}
    result = extenders.preempted(planned, extender_messages.ExtenderPreemptionArgs(given.pod(1), None, victims))
    assert result.node_name_to_meta_victims == {}
    short = dataclasses.replace(planned, overcommitted_nodes={"n-1"})
    result = extenders.preempted(short, extender_messages.ExtenderPreemptionArgs(given.pod(1), None, victims))
    assert result.node_name_to_meta_victims == {"n-1": victims["n-1"]}


@pytest.mark.parametrize("weight", [1, 13, 120, 121, 1000])
def test_one_place_outweighs_all_plugins(weight: int) -> None:
    assert extenders.step(weight) * weight * extenders.POINTS_PER_SCORE > extenders.PLUGIN_POINTS


@pytest.mark.parametrize("policy", ["muster", "fgd", "best-fit", "packing", "least-allocated", "dra-first-fit"])
@pytest.mark.parametrize("gpus", [1, 2, 4])
def test_filter_agrees_with_the_engine(policy: str, gpus: int) -> None:
    decided = given.decided(3, policy=policy)
    decided.snapshot.take(snapshots.Grant(0, 0b0111, 1000))
    wanted = decided.score.compile_request(decided.wanted(given.pod(gpus)))
    low = {n for n in range(3) if decided.score.choose_best_node(decided.snapshot, wanted, n, n + 1)}
    assert decided.filter(given.pod(gpus), NAMES).feasible == [f"n-{n}" for n in sorted(low)]


def test_gpus_are_expected_in_the_order_of_the_slices() -> None:
    """A GPU that could be cut is published after the others, whatever its links."""
    whole = catalog.build_node_of_model("dgx-a100", "n")
    cut = dataclasses.replace(
        whole, gpus=tuple(dataclasses.replace(gpu, mig_enabled=gpu.index in (0, 5)) for gpu in whole.gpus)
    )
    for machine in (whole, cut):
        published = [
            device["name"]
            for item in node_slices.encode_node_as_slices(machine)
            for device in item["spec"].get("devices", ())
        ]
        wanted = [machine.gpus[gpu].name for gpu in first_fit.listed(machine)]
        assert [name for name in published if name in wanted] == wanted


def test_a_queued_pod_with_claims_is_refused_only_the_devices_that_others_have() -> None:
    """It tolerates the cordon of n-1, and another driver serves the unknown node."""
    queued = answers.QueuedPod(has_claims=True, has_preferences=False, tolerations=(), yields_on=lambda _: False)
    decided, offered = dataclasses.replace(given.decided(), queued=lambda _: queued), [*NAMES, "unknown"]
    decided.snapshot.take(snapshots.Grant(0, 0b0111, 1000))
    decided.snapshot.set_schedulable(1, False)
    assert decided.filter(given.pod(2), offered).feasible == offered[1:]
    assert list(decided.preempt(given.pod(2), dict.fromkeys(offered, ("v",)))) == offered[1:]
    two_or_one = requests.PodRequest(gpus=2, alternatives=(requests.PodRequest(gpus=1),))
    assert dataclasses.replace(decided, wanted=lambda _: two_or_one).filter(given.pod(), offered).feasible == offered
