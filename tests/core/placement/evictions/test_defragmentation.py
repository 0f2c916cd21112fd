"""Moves that open a domain; against trying every set of nodes."""

from collections.abc import Sequence
from itertools import combinations

from hypothesis import given, settings, strategies

from scheduler.controller.messages import refusal_messages
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements, searches
from scheduler.core.placement.evictions import defragmentation, victim_search
from scheduler.core.snapshot import snapshots, topologies
from tests.core.placement import fleets
from tests.core.placement.evictions.running_gangs import start


def carry_out(snapshot: snapshots.Snapshot, plan: defragmentation.DefragmentationPlan) -> snapshots.Snapshot:
    """Carry the moves out on a copy, in the order that the plan asks for; what is not free raises."""
    work = victim_search.snapshot_without_victims(snapshot, [move.running for move in plan.moves])
    work = fleets.take_all(work, plan.placement.grants)
    for move in plan.moves:
        work = fleets.take_all(work, move.placement.grants)
    return work


def test_small_gangs_on_every_node_move_together() -> None:
    fleet = fleets.racks(2, 2)
    snapshot, score = snapshots.empty(fleet), fleets.compiled(fleet)
    names = fleet.tree.names
    running = [
        start(snapshot, score, fleets.workers(1, f"g{i}", gpus=1), cost=10 - i, within=names.index(f"n{i // 2}{i % 2}"))
        for i in range(4)
    ]
    before = fleets.image(snapshot)
    gang = fleets.workers(2, "new", required="rack", gpus=4)
    assert isinstance(engine.place(snapshot, gang, score), reasons.Rejection)
    plan = defragmentation.find_moves(searches.PlacementSearch(snapshot, score), gang, running)
    assert fleets.image(snapshot) == before
    assert isinstance(plan, defragmentation.DefragmentationPlan)
    assert {move.running.gang.name for move in plan.moves} == {"g2", "g3"} and plan.cost == 8 + 7
    carry_out(snapshot, plan)


def test_nothing_moves_for_a_gang_that_fits() -> None:
    fleet = fleets.racks(2)
    score = fleets.compiled(fleet)
    plan = defragmentation.find_moves(
        searches.PlacementSearch(snapshots.empty(fleet), score), fleets.workers(1, gpus=4), ()
    )
    assert isinstance(plan, defragmentation.DefragmentationPlan) and plan.moves == ()


def test_no_moves_without_capacity_elsewhere() -> None:
    fleet = fleets.racks(2)
    snapshot, score = snapshots.empty(fleet), fleets.compiled(fleet)
    running = [
        start(snapshot, score, fleets.workers(3, f"g{i}", gpus=1), within=int(fleet.tree.vertex[i])) for i in range(2)
    ]
    answer = defragmentation.find_moves(
        searches.PlacementSearch(snapshot, score), fleets.workers(1, "new", gpus=4), running
    )
    assert isinstance(
        answer, reasons.Rejection
    ) and "no running workloads that it could move" in refusal_messages.detail(answer)


def cheapest(
    fleet: topologies.Topology, new: gangs.Gang, running: Sequence[victim_search.CandidateVictim]
) -> int | None:
    """Return what the cheapest moves cost that empty a node for each pod of a gang, None if no moves can.

    For pods of one GPU, each gang on one node, and new pods that take whole nodes: whatever leaves a node fits elsewhere
    if and only if as many GPUs are free there.
    """
    free = fleet.total_gpus - new.gpus - sum(gang.gang.gpus for gang in running)
    costs = []
    for chosen in combinations(range(len(fleet.nodes)), new.size):
        moved = [gang for gang in running if gang.grants[0].node in chosen]
        racks = {fleet.nodes[node].name[:-1] for node in chosen}
        together = len(racks) == 1 or not new.constraint.required
        if together and free >= 0 and all(gang.gang.preemptible for gang in moved):
            costs.append(sum(gang.eviction_cost for gang in moved))
    return min(costs, default=None)


@settings(max_examples=100, deadline=None)
@given(data=strategies.data())
def test_the_cheapest_moves_are_found_and_lose_no_gang(data: strategies.DataObject) -> None:
    fleet = fleets.racks(2, 2)
    snapshot, score = snapshots.empty(fleet), fleets.compiled(fleet, data.draw(strategies.sampled_from(fleets.DOMAINS)))
    running = []
    for turn in range(data.draw(strategies.integers(1, 6))):
        node = data.draw(strategies.integers(0, 3))
        gang = fleets.workers(
            data.draw(strategies.integers(1, 2)), f"g{turn}", gpus=1, preemptible=data.draw(strategies.booleans())
        )
        vertex = int(fleet.tree.vertex[node])
        if isinstance(engine.place(snapshot, gang, score, within=vertex), placements.Placement):
            running.append(start(snapshot, score, gang, data.draw(strategies.integers(1, 9)), vertex))
    new = fleets.workers(
        data.draw(strategies.integers(1, 3)), "new", gpus=4, required=data.draw(strategies.sampled_from(("", "rack")))
    )
    before = fleets.image(snapshot)
    plan = defragmentation.find_moves(searches.PlacementSearch(snapshot, score), new, running)
    assert fleets.image(snapshot) == before
    least = cheapest(fleet, new, running)
    if isinstance(plan, reasons.Rejection):
        assert least is None
        return
    assert plan.cost == least
    assert all(move.running.gang.preemptible for move in plan.moves)
    after = carry_out(snapshot, plan)
    used = sum(holder.gang.gpus for holder in running) + new.gpus
    assert after.free_gpu_count == fleet.total_gpus - used
