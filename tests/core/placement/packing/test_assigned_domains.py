"""Gangs whose places somebody else has chosen: rank by rank where they were told, or why not."""

from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang.constraints import replacements
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import bandwidths, engine, placements
from scheduler.core.placement.evictions import preemption
from scheduler.core.placement.evictions.victim_search import CandidateVictim
from scheduler.core.snapshot import snapshots, topologies
from tests.core.placement import fleets

POD = requests.PodRequest(cpu_milli=1000, gpus=4)
FLEET = fleets.racks(3, 3)  # n00..n02 in b0/r0, n10..n12 in b0/r1, four GPUs each


def gang(*places: tuple[str, int], pod: requests.PodRequest = POD, **fields: object) -> gangs.Gang:
    named = tuple(gangs.Place(domain, count) for domain, count in places)
    own = {key: fields.pop(key) for key in ("segment", "spread") if key in fields}
    role = gangs.Role("w", sum(count for _, count in places), pod, places=named, **own)  # type: ignore[arg-type]
    return gangs.Gang("g", (role,), **fields)  # type: ignore[arg-type]


def place(
    gang: gangs.Gang, snapshot: snapshots.Snapshot | None = None, domains: str = "opportunity-cost", within: int = 0
) -> placements.Placement | reasons.Rejection:
    score = fleets.compiled(FLEET, domains)
    snapshot = snapshots.empty(FLEET) if snapshot is None else snapshot
    before = fleets.image(snapshot)
    answer = engine.place(snapshot, gang, score, bandwidths.DEFAULT, within)
    assert fleets.image(snapshot) == before
    assert engine.minimum_size_fits(snapshot, gang, score, bandwidths.DEFAULT, within) == isinstance(
        answer, placements.Placement
    )
    if isinstance(answer, placements.Placement):
        fleets.take_all(snapshot, answer.grants)
        assert len(answer.grants) == gang.size
    return answer


def names(answer: object, fleet: topologies.Topology = FLEET) -> list[str]:
    assert isinstance(answer, placements.Placement), answer
    return [fleet.nodes[grant.node].name for grant in answer.grants]


def busy(*nodes: str) -> snapshots.Snapshot:
    snapshot = snapshots.empty(FLEET)
    for name in nodes:
        snapshot.take(snapshots.Grant(FLEET.row[name], 0b1, snapshots.FULL))
    return snapshot


@pytest.mark.parametrize("domains", fleets.DOMAINS)
def test_nodes_are_kept_to_in_the_order_of_ranks(domains: str) -> None:
    asked = gang(("n12", 1), ("n02", 1), ("n10", 1))
    assert names(place(asked, domains=domains)) == ["n12", "n02", "n10"]


@pytest.mark.parametrize("domains", fleets.DOMAINS)
def test_domains_hold_as_many_as_they_were_given(domains: str) -> None:
    placed = names(place(gang(("b0/r1", 2), ("b0/r0", 3)), domains=domains))
    assert {name[:2] for name in placed[:2]} == {"n1"} and sorted(placed[2:]) == ["n00", "n01", "n02"]


def test_one_node_may_be_given_twice() -> None:
    two = gang(("n00", 1), ("n01", 2), ("n00", 1), pod=replace(POD, gpus=2))
    assert names(place(two)) == ["n00", "n01", "n01", "n00"]


def test_a_full_place_is_named_although_others_are_free() -> None:
    answer = place(gang(("n00", 1), ("n01", 1)), busy("n01"))
    assert isinstance(answer, reasons.Rejection) and not answer.permanent
    assert (answer.reason, answer.level, answer.nearest) == (reasons.Reason.GPUS, "node", "n01")
    assert (answer.missing, answer.resource) == (
        1,
        "GPUs",
    ) and "that domain was assigned for 1 pod" in refusal_messages.detail(answer)
    answer = place(gang(("b0/r1", 3), ("b0/r0", 1)), busy("n10", "n11"))
    assert isinstance(answer, reasons.Rejection)
    assert (answer.reason, answer.level, answer.nearest, answer.missing) == (reasons.Reason.GPUS, "rack", "b0/r1", 2)


def test_a_place_that_is_not_there_is_waited_for() -> None:
    answer = place(gang(("n00", 1), ("n99", 1)))
    assert isinstance(answer, reasons.Rejection) and answer.reason is reasons.Reason.DOMAIN and not answer.permanent
    assert "domain n99, to which the gang is assigned, is not in the cluster" in refusal_messages.summary(answer)


def test_a_search_that_is_confined_elsewhere_finds_nothing() -> None:
    rack = FLEET.tree.names.index("b0/r1")
    assert isinstance(place(gang(("n00", 1)), within=rack), reasons.Rejection)
    assert names(place(gang(("b0", 2)), within=rack))[0].startswith("n1")


def test_what_the_gang_asks_for_itself_holds_too() -> None:
    torn = place(gang(("n00", 1), ("n10", 1), constraint=gangs.TopologyConstraint("rack")))
    assert isinstance(torn, reasons.Rejection) and torn.reason is reasons.Reason.DOMAIN
    assert "assigned to b0/r0, b0/r1, and asks for one rack" in refusal_messages.detail(torn)
    assert names(place(gang(("n00", 1), ("n01", 1), constraint=gangs.TopologyConstraint("rack")))) == ["n00", "n01"]
    segments = gang(("n00", 1), ("n10", 1), ("n11", 2), segment=gangs.Segment(2, "rack"), pod=replace(POD, gpus=2))
    torn = place(segments)
    assert isinstance(torn, reasons.Rejection) and torn.reason is reasons.Reason.SEGMENT
    crowded = place(gang(("n00", 1), ("n01", 1), spread=gangs.Spread("rack", 1)))
    assert isinstance(crowded, reasons.Rejection) and crowded.reason is reasons.Reason.SPREAD
    assert "2 pods are assigned to b0/r0, which allows only 1" in refusal_messages.detail(crowded)


def test_roles_without_places_go_beside_those_with() -> None:
    bound = gang(("n10", 1), ("n11", 1), constraint=gangs.TopologyConstraint("rack"))
    free = gangs.Role("free", 1, POD)
    placed = names(place(replace(bound, roles=(free, *bound.roles))))
    assert placed == ["n12", "n10", "n11"]
    answer = place(replace(bound, roles=(replace(free, count=2), *bound.roles)))
    assert isinstance(answer, reasons.Rejection)


def test_a_role_without_places_goes_to_the_domain_of_its_group() -> None:
    shared = gangs.TopologyConstraint("rack", together="g")
    [bound] = gang(("n10", 1)).roles
    own, mate = replace(bound, constraint=shared), gangs.Role("mate", 1, POD, shared)
    other = gangs.Role("other", 3, POD, gangs.TopologyConstraint("rack"))
    assert sorted(names(place(gangs.Gang("g", (other, mate, own))))[:3]) == ["n00", "n01", "n02"]
    assert isinstance(place(gangs.Gang("g", (mate, own)), busy("n11", "n12")), reasons.Rejection)
    torn = place(gangs.Gang("g", (own, replace(mate, places=(gangs.Place("n00", 1),)))))
    assert isinstance(
        torn, reasons.Rejection
    ) and "assigned to b0/r0, b0/r1, and asks for one rack" in refusal_messages.detail(torn)


def test_roles_share_a_node_that_both_were_given() -> None:
    half = replace(POD, gpus=2)
    asked = gang(("n00", 1), ("n01", 1), pod=half)
    other = replace(asked.roles[0], name="other")
    answer = place(replace(asked, roles=(asked.roles[0], other)))
    assert names(answer) == ["n00", "n01", "n00", "n01"]
    third = replace(asked.roles[0], name="third")
    assert isinstance(place(replace(asked, roles=(asked.roles[0], other, third))), reasons.Rejection)


def test_victims_are_those_in_the_places() -> None:
    score, snapshot = fleets.compiled(FLEET), snapshots.empty(FLEET)
    running = []
    for name in ("n00", "n01", "n10"):
        grant = snapshots.Grant(FLEET.row[name], 0b1111, snapshots.FULL)
        snapshot.take(grant)
        running.append(CandidateVictim(replace(gang((name, 1)), name=name), (grant,)))
    answer = preemption.plan_preemption(snapshot, gang(("n01", 1), ("n11", 1), priority=5), score, running)
    assert isinstance(answer, preemption.PreemptionPlan)
    assert [victim.gang.name for victim in answer.victims] == ["n01"] and names(answer.placement) == ["n01", "n11"]


def test_a_lost_pod_comes_back_to_its_own_place() -> None:
    score, snapshot = fleets.compiled(FLEET), snapshots.empty(FLEET)
    asked = gang(("n10", 1), ("n00", 1), ("n11", 1))
    answer = place(asked)
    assert isinstance(answer, placements.Placement)
    kept = {0: answer.grants[0], 2: answer.grants[2]}
    for grant in kept.values():
        snapshot.take(grant)
    again = replacements.place_missing_pods(snapshot, asked, kept, score)
    assert names(again) == ["n10", "n00", "n11"]
    snapshot.take(answer.grants[1])
    assert isinstance(replacements.place_missing_pods(snapshot, asked, kept, score), reasons.Rejection)


def test_places_have_to_be_for_all_pods() -> None:
    with pytest.raises(ValueError, match="gang g: role w: places are for 1 pods, count is 2"):
        gangs.Gang("g", (gangs.Role("w", 2, POD, places=(gangs.Place("n00", 1),)),))
    role = gang(("a", 2), ("b", 1)).roles[0]
    assert role.pinned_domains_of_pods([0, 2]) == (gangs.Place("a", 1), gangs.Place("b", 1))
    assert (
        role.pinned_domains_of_pods(range(3)) == role.places
        and gangs.Role("w", 2, POD).pinned_domains_of_pods([0]) == ()
    )


@settings(deadline=None, max_examples=100)
@given(
    taken=strategies.lists(strategies.sampled_from([node.name for node in FLEET.nodes]), max_size=4, unique=True),
    places=strategies.lists(
        strategies.tuples(strategies.sampled_from(FLEET.tree.names), strategies.integers(1, 2)), min_size=1, max_size=4
    ),
)
def test_a_placement_keeps_to_its_places_and_a_refusal_is_of_one_that_lacks_capacity(
    taken: list[str], places: list[tuple[str, int]]
) -> None:
    asked, snapshot = gang(*places), busy(*taken)
    answer = place(asked, snapshot)
    if isinstance(answer, placements.Placement):
        domains = [domain for domain, count in places for _ in range(count)]
        for grant, domain in zip(answer.grants, domains, strict=True):
            vertex = FLEET.tree.names.index(domain)
            assert FLEET.tree.first_node[vertex] <= grant.node < FLEET.tree.last_node[vertex]
    else:
        assert answer.nearest in {domain for domain, _ in places} | {"cluster"} and answer.missing > 0
