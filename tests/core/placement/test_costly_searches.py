"""A claim whose devices are costly to search for does not cost more in a larger cluster, and is no shortage."""

import random
from dataclasses import replace

import pytest

from scheduler.core.model import gangs, reasons, requests
from scheduler.core.model.device_rules import GPU, OTHER, Candidate, Constraint, DeviceRequest, DeviceRules
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import engine, placements
from scheduler.core.placement.evictions import preemption, victim_search
from scheduler.core.placement.feasibility import device_search
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets

pytestmark = pytest.mark.regression

H100 = catalog.build_node_of_model("hgx-h100", "n")
FUNCTIONS = [f"vf-{number}" for number in range(64)]
NODES = 400


def on_distinct_roots(functions, without=()):
    """Return the rules for a GPU and single functions on different roots. A node has eight, with eight functions each."""
    able = tuple(Candidate(0, ((n // 8,), (n,)), ((name, 1),)) for n, name in enumerate(FUNCTIONS) if n not in without)
    asked = DeviceRequest(GPU, 1, tuple(map(Candidate, range(8)))), *[DeviceRequest(OTHER, 1, able, (0, 1))] * functions
    constraints = Constraint("pcieRoot", distinct=True), Constraint("pciBusID", distinct=True)
    return DeviceRules(asked, constraints, model=H100.gpus[0].model.name)


def busy_cluster(nodes=NODES):
    """Return a cluster in which each node has other functions in use. Only the last has a free one on its first root."""
    names, draw = [f"n{number:04}" for number in range(nodes)], random.Random(0)
    every = tuple((each, 1) for each in sorted(FUNCTIONS))
    built = {name: replace(catalog.build_node_of_model("hgx-h100", name), resources=every) for name in names}
    racks = {name: ("b", f"r{number // 16:03}") for number, name in enumerate(names)}
    snapshot = snapshots.empty(fleets.fleet(racks, built))
    for name in names[:-1]:
        used = tuple((each, 1) for each in sorted(FUNCTIONS[:8] + draw.sample(FUNCTIONS[8:], 8)))
        snapshot.take(snapshots.Grant(snapshot.topology.row[name], 1, snapshots.FULL, resources=used))
    return snapshot


@pytest.fixture
def searches(monkeypatch):
    """Return the list of all searches so far, and leave a cluster the steps for three."""
    every, search = [], device_search._Search
    monkeypatch.setattr(device_search, "MAX_CLUSTER_STEPS", 3 * device_search.MAX_STEPS)
    monkeypatch.setattr(device_search, "_Search", lambda part: every.append(search(part)) or every[-1])
    return every


def gang_with(*rules, pods=1, places=()):
    return gangs.Gang("g", (gangs.Role("pod", pods, requests.PodRequest(gpus=1, device_rules=rules), places=places),))


def place(snapshot, *rules, **role):
    return engine.place(snapshot, gang_with(*rules, **role), fleets.compiled(snapshot.topology))


def is_cut_off(answer):
    return answer.reason is reasons.Reason.SEARCH_LIMIT and answer.is_device_search_cut_off and not answer.permanent


def test_the_emptiest_node_is_found_without_searching_all_others(searches):
    snapshot = busy_cluster()
    answer = place(snapshot, on_distinct_roots(8))
    assert isinstance(answer, placements.Placement) and answer.grants[0].node == snapshot.topology.row["n0399"]
    assert len(searches) < 20


def test_rules_that_differ_on_each_node_are_not_all_prepared(searches):
    snapshot = busy_cluster()
    every = (
        replace(on_distinct_roots(9, divmod(row, 64)), nodes=(name,)) for name, row in snapshot.topology.row.items()
    )
    assert not isinstance(place(snapshot, *every), placements.Placement)
    assert len(searches) < 20


def test_the_alternatives_of_a_pod_share_the_steps(searches):
    assert not isinstance(place(busy_cluster(), replace(on_distinct_roots(9), alternatives=32)), placements.Placement)
    assert len(searches) < 5


@pytest.mark.parametrize("places", [(), (gangs.Place("n0000", 1),)])
def test_a_search_that_does_not_finish_a_node_proves_nothing(places):
    assert is_cut_off(place(busy_cluster(1), on_distinct_roots(9), places=places))


def test_nodes_that_are_not_searched_prove_nothing(monkeypatch):
    snapshot, rules = busy_cluster(3), on_distinct_roots(1)
    assert isinstance(place(snapshot, rules, pods=22), placements.Placement)
    monkeypatch.setattr(device_search, "MAX_CLUSTER_STEPS", 0)
    every = (replace(rules, nodes=(name,)) for name in snapshot.topology.row)
    assert is_cut_off(place(snapshot, *every, pods=22))


def test_a_later_alternative_that_is_cut_off_gives_the_reason():
    snapshot = busy_cluster(1)
    snapshot.take(snapshots.Grant(0, 1, snapshots.FULL))
    gang = fleets.workers(1, gpus=8, alternatives=(gang_with(on_distinct_roots(9)).roles[0].request,))
    assert is_cut_off(engine.place(snapshot, gang, fleets.compiled(snapshot.topology)))


def test_a_true_shortage_keeps_its_reason():
    snapshot = busy_cluster(1)
    assert place(snapshot, on_distinct_roots(9), pods=8).permanent, "72 functions are more than the node has"
    assert place(snapshot, on_distinct_roots(2, without=range(8, 64))).permanent, "this search is complete"
    snapshot.take(snapshots.Grant(0, 0xFF, snapshots.FULL))
    assert place(snapshot, on_distinct_roots(9)).reason is reasons.Reason.GPUS


def test_a_gang_whose_search_is_cut_off_still_preempts():
    snapshot = busy_cluster(1)
    grant = snapshots.Grant(0, 1, snapshots.FULL, resources=tuple((each, 1) for each in sorted(FUNCTIONS[:8])))
    snapshot.take(grant)
    gang, score = replace(gang_with(on_distinct_roots(8)), priority=1), fleets.compiled(snapshot.topology)
    assert is_cut_off(engine.place(snapshot, gang, score))
    victim = victim_search.CandidateVictim(fleets.workers(1, "victim", gpus=1, preemptible=True), (grant,))
    assert preemption.plan_preemption(snapshot, gang, score, [victim]).victims == (victim,)
