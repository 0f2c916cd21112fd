"""The engine against the exact oracle on drawn fleets that are partly taken, with every constraint that the oracle knows."""

import itertools
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings, strategies

from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import snapshots
from simulator import oracle
from tests.core.placement import fleets

LOST_TO_ROLES = 0.02
"""Gangs of two roles that fit and are refused, of all that fit: 0 of 240, and of 934 with more seeds, in the trial run."""


def known(gang: gangs.Gang) -> bool:
    """Return whether the oracle knows all that a gang asks for."""
    return gang.min_pods_to_start == gang.size and not any(role.request.nics for role in gang.roles)


@pytest.mark.parametrize("domains", fleets.DOMAINS)
@settings(max_examples=100)
@given(snapshot=fleets.snapshots(), wanted=fleets.gangs().filter(known))
def test_one_role_fits_exactly_when_the_solver_says_so(
    domains: str, snapshot: snapshots.Snapshot, wanted: gangs.Gang
) -> None:
    """The domain rule decides where, never whether; a permanent refusal is one of the empty fleet."""
    answer = engine.place(snapshot, wanted, fleets.compiled(snapshot.topology, domains))
    fits = oracle.feasible(snapshot, wanted)
    assert isinstance(answer, placements.Placement) == fits
    if isinstance(answer, reasons.Rejection):
        assert answer.permanent == (not oracle.feasible(snapshots.empty(snapshot.topology), wanted))
    else:
        fleets.take_all(snapshot, answer.grants)


def two_roles(draws: np.random.Generator, number: int) -> gangs.Gang:
    """Return a gang of workers and something beside them."""
    first = requests.PodRequest(gpus=int(draws.choice((1, 2, 4))), cpu_milli=1000)
    second = (
        requests.PodRequest(gpus=1, gpu_milli=int(draws.choice((300, 500))))
        if draws.random() < 0.5
        else requests.PodRequest(gpus=int(draws.choice((0, 1))), cpu_milli=3000)
    )
    roles = (
        gangs.Role("worker", int(draws.integers(1, 4)), first),
        gangs.Role("beside", int(draws.integers(1, 4)), second),
    )
    return gangs.Gang(
        f"g{number}", roles, constraint=gangs.TopologyConstraint(str(draws.choice(("", "rack", "block"))))
    )


def test_several_roles_are_seldom_refused_in_vain_and_never_placed_in_error() -> None:
    fitted, lost = 0, []
    for seed in range(80):
        draws = np.random.default_rng(seed)
        fleet = fleets.racks(*draws.integers(1, 4, 2).tolist())
        snapshot, compiled = snapshots.empty(fleet), fleets.compiled(fleet)
        for number in range(5):
            wanted = two_roles(draws, number)
            answer = engine.place(snapshot, wanted, compiled)
            fits = oracle.feasible(snapshot, wanted)
            fitted += fits
            if isinstance(answer, placements.Placement):
                assert fits
                snapshot = fleets.take_all(snapshot, answer.grants)
            elif fits:
                assert answer.reason is reasons.Reason.SEARCH_LIMIT, "only a search may end without a proof"
                lost.append((seed, number))
    assert fitted > 200
    assert len(lost) <= LOST_TO_ROLES * fitted, lost


@pytest.mark.parametrize("domains", ["tas-best-fit", "opportunity-cost"])
@settings(max_examples=100)
@given(snapshot=fleets.snapshots(), count=strategies.integers(1, 4), gpus=strategies.sampled_from((1, 2)))
def test_a_gang_that_prefers_a_rack_gets_one_if_there_is_one(
    domains: str, snapshot: snapshots.Snapshot, count: int, gpus: int
) -> None:
    wanted = fleets.workers(count, preferred="rack", gpus=gpus)
    answer = engine.place(snapshot, wanted, fleets.compiled(snapshot.topology, domains))
    confined = replace(wanted, constraint=gangs.TopologyConstraint("rack"))
    if isinstance(answer, reasons.Rejection) or not oracle.feasible(snapshot, confined):
        return
    column = snapshot.topology.tree.ancestor[snapshot.topology.tree.level_index("rack")]
    racks = {int(column[node]) for node in answer.nodes}
    assert len(racks) == 1 and (-1 not in racks or len(answer.nodes) == 1), "a machine beside the racks is closer still"


def racks_used(snapshot: snapshots.Snapshot, wanted: gangs.Gang, domains: str) -> int | None:
    """Return the racks over which the engine spreads a gang, None when it refuses."""
    answer = engine.place(snapshot, wanted, fleets.compiled(snapshot.topology, domains))
    if not isinstance(answer, placements.Placement):
        return None
    row = snapshot.topology.tree.level_index("rack")
    assert row is not None
    return len({int(snapshot.topology.tree.ancestor[row][node]) for node in answer.nodes})


@pytest.mark.parametrize("domains", ["tas-best-fit", "opportunity-cost"])
def test_wide_gangs_open_as_few_racks_as_there_are_to_open(domains: str) -> None:
    """The largest racks first, which is optimal for one role: the least of any excess is none."""
    counts = []
    for sizes, taken, count in itertools.product(((3, 2, 1), (2, 2, 2), (4, 1, 1)), range(4), (2, 3, 4, 5, 6)):
        snapshot = snapshots.empty(fleets.racks(*sizes))
        draws = np.random.default_rng(taken)
        for node in draws.permutation(len(snapshot.up))[:taken].tolist():
            snapshot.take(snapshots.Grant(int(node), 0b11, 1000))
        wanted = fleets.workers(count, gpus=4)
        fewest, ours = oracle.fewest_domains(snapshot, wanted, "rack"), racks_used(snapshot, wanted, domains)
        assert (ours is None) == (fewest is None)
        if ours is not None and fewest is not None:
            assert ours >= fewest
            counts.append(ours - fewest)
    assert len(counts) > 30
    assert not any(counts)
