"""Plans: what is rolled back is as if it had never been."""

import pytest
from hypothesis import given, settings, strategies

from scheduler.core.placement import transactions
from scheduler.core.snapshot import bulk, snapshots
from tests.core.placement import fleets


def content(snapshot: snapshots.Snapshot) -> tuple[object, ...]:
    """Return what is free, without the versions, which only ever grow."""
    s = snapshot
    return tuple(a.tolist() for a in (s.gpu_free, s.free_mask, s.cpu_free, s.pods_free, s.nic_mask, s.tags, s.free_in))


@settings(max_examples=80, deadline=None)
@given(
    takes=strategies.lists(
        strategies.tuples(strategies.integers(0, 3), strategies.integers(1, 15), strategies.booleans()), max_size=8
    ),
    keep=strategies.integers(0, 8),
)
def test_rollback_to_a_mark_undoes_what_came_after(takes: list[tuple[int, int, bool]], keep: int) -> None:
    snapshot = snapshots.empty(fleets.racks(2, 2))
    trial = transactions.SnapshotTransaction(snapshot)
    held: list[snapshots.Grant] = []
    mark, then = 0, content(snapshot)
    for turn, (node, mask, give_back) in enumerate(takes):
        if turn == keep:
            mark, then = trial.checkpoint(), content(snapshot)
        grant = snapshots.Grant(node, mask, 1000, 100)
        if give_back and held:
            trial.release(held.pop())
        elif mask & int(snapshot.free_mask[node]) == mask:
            trial.allocate(grant)
            held.append(grant)
    if keep < len(takes):
        trial.rollback(mark)
        assert content(snapshot) == then
    trial.rollback()
    assert content(snapshot) == content(snapshots.empty(snapshot.topology))


def test_a_grant_that_is_not_free_leaves_the_plan_as_it_was() -> None:
    snapshot = snapshots.empty(fleets.racks(1))
    trial = transactions.SnapshotTransaction(snapshot)
    trial.allocate(snapshots.Grant(0, 0b0011, 1000))
    with pytest.raises(snapshots.InvariantError):
        trial.allocate(snapshots.Grant(0, 0b0010, 1000))
    trial.rollback()
    assert content(snapshot) == content(snapshots.empty(snapshot.topology))


def test_commit_keeps_the_changes() -> None:
    snapshot = snapshots.empty(fleets.racks(1))
    trial = transactions.SnapshotTransaction(snapshot)
    trial.allocate(snapshots.Grant(0, 0b0011, 1000))
    trial.commit()
    trial.rollback()
    assert snapshot.free_gpu_count == 2


@settings(max_examples=100, deadline=None)
@given(
    snapshot=fleets.snapshots(),
    pods=strategies.lists(
        strategies.tuples(
            strategies.integers(0, 5),
            strategies.integers(0, 15),
            strategies.sampled_from((1000, 1000, 1000, 300)),
            strategies.integers(0, 3),
        ),
        min_size=16,
        max_size=24,
    ),
    sparse=strategies.booleans(),
)
def test_all_grants_at_once_are_the_grants_one_by_one(
    snapshot: snapshots.Snapshot, pods: list[tuple[int, int, int, int]], sparse: bool
) -> None:
    one_by_one = snapshot.copy()
    grants: list[snapshots.Grant] = []
    for node, mask, milli, nics in pods:
        row = node % len(snapshot.up)
        mask &= int(snapshot.topology.all_gpus[row])
        grant = snapshots.Grant(row, mask, milli if mask else 0, 10, 1, (), (), nics)
        try:
            one_by_one.take(grant)
        except snapshots.InvariantError:
            if sparse:
                continue
            with pytest.raises(snapshots.InvariantError):
                bulk.take_all(snapshot, [*grants, grant] * 8)
            snapshots.check_same_occupancy(snapshot, _without(one_by_one, grants))
            return
        grants.append(grant)
    filler = [snapshots.Grant(0, cpu_milli=0)] * bulk.MIN_GRANTS_TO_VECTORIZE
    if all(_takes(one_by_one, grant) for grant in filler):
        before = snapshot.copy()
        bulk.take_all(snapshot, [*grants, *filler])
        snapshots.check_same_occupancy(snapshot, one_by_one)
        for row in range(0, len(snapshot.up), 2):
            snapshot.set_schedulable(row, False)
            one_by_one.set_schedulable(row, False)
        bulk.release_all(snapshot, [*grants, *filler])
        snapshots.check_same_occupancy(snapshot, _without(one_by_one, [*grants, *filler]))
        for row in range(0, len(snapshot.up), 2):
            snapshot.set_schedulable(row, bool(before.up[row]))
        snapshots.check_same_occupancy(snapshot, before)
        with pytest.raises(snapshots.InvariantError):
            bulk.release_all(snapshot, [snapshots.Grant(0, memory_mib=64_001)] * bulk.MIN_GRANTS_TO_VECTORIZE)


def _takes(snapshot: snapshots.Snapshot, grant: snapshots.Grant) -> bool:
    """Take a grant if it is free."""
    try:
        snapshot.take(grant)
    except snapshots.InvariantError:
        return False
    return True


def _without(snapshot: snapshots.Snapshot, grants: list[snapshots.Grant]) -> snapshots.Snapshot:
    """Give grants back on a copy."""
    work = snapshot.copy()
    for grant in grants:
        work.release(grant)
    return work
