"""The study's rules and kube-scheduler's, each against its definition written out pod by pod."""

from collections.abc import Callable

import numpy as np
import pytest
from hypothesis import given, strategies

from scheduler.core.model import requests
from scheduler.core.placement import scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import feasible, tables
from scheduler.core.snapshot import snapshots
from tests.core.placement import states
from tests.core.placement.score.references import able, expected, is_share, published, sizes

type Score = Callable[[snapshots.Snapshot, int, requests.PodRequest], tuple[int, int]]
"""Score (higher is better) and shared GPU (-1 for none) of a pod on a node where it fits."""


def fits(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> bool:
    """Return whether a pod fits on a node."""
    enough = snapshot.cpu_free[row] >= pod.cpu_milli and snapshot.memory_free[row] >= pod.memory_mib
    room = len(able(snapshot, row, pod)) >= pod.gpus
    return bool(snapshot.up[row] and snapshot.pods_free[row] >= 1 and enough and room)


def snug(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> int:
    """Return the GPU with the least sufficient residual, lowest index first."""
    free = sizes(snapshot, row)
    return min(able(snapshot, row, pod), key=lambda g: (free[g], g)) if is_share(pod) else -1


def dot_product(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> tuple[int, int]:
    cpu = int(snapshot.cpu_free[row]) * pod.cpu_milli * 8000**2
    gpu = sum(sizes(snapshot, row)) * pod.total_gpu_milli * 128_000**2
    scale = 128_000**2 * 8000**2
    return (200 * scale - 100 * (cpu + gpu)) // (2 * scale), snug(snapshot, row, pod)


def best_fit(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> tuple[int, int]:
    cpu = int(snapshot.cpu_free[row]) - pod.cpu_milli
    gpu = sum(sizes(snapshot, row)) - pod.total_gpu_milli
    scale = 2 * 128_000 * 8000
    return (100 * scale - 100 * (cpu * 8000 + gpu * 128_000)) // scale, snug(snapshot, row, pod)


def clustering(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> tuple[int, int]:
    if not pod.gpus:
        return 0, -1
    own = 0 if is_share(pod) else pod.gpus
    hosted = {tag for tag, count in enumerate(snapshot.tags[row].tolist()) if count}
    base = 25 * (8000 - sum(sizes(snapshot, row))) // 8000
    bonus = 75 if hosted == {own} else 50 if own in hosted else 0 if hosted else 25
    return base + bonus, snug(snapshot, row, pod)


def packing(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> tuple[int, int]:
    if not pod.gpus:
        return 0, -1
    free = sizes(snapshot, row)
    if all(r == 1000 for r in free):
        return max(33 - len(free), len(free)), snug(snapshot, row, pod)
    picked = sorted(free[g] for g in able(snapshot, row, pod))[: pod.gpus]
    fresh = sum(r == 1000 for r in picked)
    score = max(50 - fresh, 33) if fresh else max(100 - sum(picked) // 100, 50)
    return score, snug(snapshot, row, pod)


def allocated(least: bool) -> Score:
    """NodeResourcesFit's strategy over CPU, memory and, where asked for, GPUs."""

    def score(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> tuple[int, int]:
        node = snapshot.topology.nodes[row]
        parts = [(node.cpu_milli, int(snapshot.cpu_free[row]) - pod.cpu_milli)]
        parts.append((node.memory_mib, int(snapshot.memory_free[row]) - pod.memory_mib))
        if pod.gpus:
            parts.append((1000 * len(node.gpus), sum(sizes(snapshot, row)) - pod.total_gpu_milli))
        each = [100 * (left if least else total - left) // total for total, left in parts]
        return sum(each) // len(each), snug(snapshot, row, pod)

    return score


def first_fit(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest) -> tuple[int, int]:
    return -row, able(snapshot, row, pod)[0] if is_share(pod) else -1


REFERENCES: dict[str, Score] = {
    "dot-product": dot_product,
    "best-fit": best_fit,
    "clustering": clustering,
    "packing": packing,
    "least-allocated": allocated(True),
    "most-allocated": allocated(False),
    "first-fit": first_fit,
}


def scored(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest, scoring: scorings.Scoring
) -> dict[int, tuple[int, int]]:
    """Return ``(-cost, GPU)`` of every node where the pod fits, by the rule itself."""
    wanted = scoring.compile_request(pod)
    rows = np.flatnonzero(feasible.nodes_that_fit_pod(snapshot, wanted, np.arange(len(snapshot.up))))
    cost, gpu = scorings.RULES[scoring.policy.spec.pods.rule](scoring.tables, snapshot, wanted, rows)
    return dict(zip(rows.tolist(), zip((-cost).tolist(), gpu.tolist(), strict=True), strict=True))


@given(states.snapshots(), states.pods())
def test_feasible_is_what_fits(snapshot: snapshots.Snapshot, pod: requests.PodRequest) -> None:
    scoring = states.compiled("best-fit", snapshot.topology)
    scores = scored(snapshot, pod, scoring)
    assert list(scores) == [row for row in range(len(snapshot.up)) if fits(snapshot, row, pod)]


@pytest.mark.parametrize("rule", REFERENCES)
@given(snapshot=states.snapshots(), pod=states.pods())
def test_a_rule_is_its_definition(rule: str, snapshot: snapshots.Snapshot, pod: requests.PodRequest) -> None:
    scores = scored(snapshot, pod, states.compiled(rule, snapshot.topology))  # type: ignore[arg-type]
    assert scores == {row: REFERENCES[rule](snapshot, row, pod) for row in scores}


@given(states.snapshots(), states.pods())
def test_the_rescaling_of_best_fit_changes_no_decision(snapshot: snapshots.Snapshot, pod: requests.PodRequest) -> None:
    """The study rescales to 0..100 by integer division; it keeps apart what differs and together what is equal."""
    costs = scored(snapshot, pod, states.compiled("best-fit", snapshot.topology))
    scores = [score for score, _ in costs.values()]
    low, high = min(scores, default=0), max(scores, default=0)
    rescaled = [(score - low) * 100 // (high - low) if high > low else 0 for score in scores]
    assert high - low <= 100
    order = [(a < b) - (a > b) for a in scores for b in scores]
    assert order == [(a < b) - (a > b) for a in rescaled for b in rescaled]


def after(snapshot: snapshots.Snapshot, row: int, pod: requests.PodRequest, gpu: int) -> snapshots.Snapshot:
    """Return the snapshot after the pod took the lowest whole GPUs, or its share of `gpu`."""
    work = snapshot.copy()
    work.cpu_free[row] -= pod.cpu_milli
    whole = [g for g, free in enumerate(sizes(snapshot, row)) if free == 1000][: pod.gpus]
    for g in [gpu] if is_share(pod) else whole:
        work.gpu_free[row, g] -= pod.gpu_milli
    return work


@given(states.snapshots(most=4), states.pods(), states.targets())
def test_fgd_is_the_published_score(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest, wanted: targets.TargetWorkload
) -> None:
    """The score of the fall of fragmentation over the popular part; for shares the first GPU that reaches the best."""
    popular = wanted.with_only_frequent_requests()
    costs = scored(snapshot, pod, states.compiled("fgd", snapshot.topology, wanted))
    for row, answer in costs.items():
        before = expected(snapshot, row, popular)
        tries = able(snapshot, row, pod) if is_share(pod) else [-1]
        falls = [(g, before - expected(after(snapshot, row, pod, g), row, popular)) for g in tries]
        scores = [(published(fall, popular.total_pod_count) if popular.total_pod_count else 99, g) for g, fall in falls]
        best = max(score for score, _ in scores)
        assert answer == (best, next(g for score, g in scores if score == best))


def test_fgd_without_a_target_finds_all_nodes_equal() -> None:
    fleet = states.fleet([states.machine("a", 2), states.machine("b", 4)])
    scores = scored(snapshots.empty(fleet), requests.PodRequest(gpus=1), states.compiled("fgd", fleet))
    assert len({score for score, _ in scores.values()}) == 1


@given(states.snapshots(), states.pods(), strategies.integers(0, 99))
def test_random_answers_alike_in_one_state_and_only_feasibly(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest, seed: int
) -> None:
    scoring = states.compiled("random", snapshot.topology, seed=seed)
    scores = scored(snapshot, pod, scoring)
    assert scores == scored(snapshot, pod, states.compiled("random", snapshot.topology, seed=seed))
    for row, (_, gpu) in scores.items():
        assert gpu in able(snapshot, row, pod) if is_share(pod) else gpu == -1


def test_random_spreads_evenly_over_nodes_and_gpus() -> None:
    """A thousand decisions over four nodes with four GPUs: each of the sixteen within five sigma of its expectation."""
    fleet = states.fleet([states.machine(f"n{i}", 4) for i in range(4)])
    snapshot, pod = snapshots.empty(fleet), requests.PodRequest(gpus=1, gpu_milli=1)
    scoring = states.compiled("random", fleet, seed=3)
    count = np.zeros((4, 4), dtype=np.int64)
    for _ in range(1000):
        chosen = scoring.choose_best_node(snapshot, scoring.compile_request(pod))
        assert chosen is not None
        count[chosen.node, chosen.gpu] += 1
        snapshot.set_schedulable(0, True)  # a new version, nothing else
    spread = 5 * (1000 / 16 * 15 / 16) ** 0.5
    assert (abs(count - 1000 / 16) < spread).all()


def test_random_chooses_wherever_anything_fits() -> None:
    """Also where the one feasible node draws a large number."""
    fleet = states.fleet([states.machine("a", 1)])
    snapshot = snapshots.empty(fleet)
    for seed in range(64):
        scoring = states.compiled("random", fleet, seed=seed)
        assert scoring.choose_best_node(snapshot, scoring.compile_request(requests.PodRequest(gpus=1))) is not None


def test_the_hash_is_splitmix64() -> None:
    """First output of the reference generator for seed 0, and its avalanche: one bit in, about half of them out."""
    assert int(tables.hash_node_indices(1, 0, np.array([0]))[0]) == 0xE220A8397B1DCDAF
    first, other = (int(tables.hash_node_indices(5, 9, np.array([n]))[0]) for n in (1, 2))
    assert 16 < (first ^ other).bit_count() < 48
