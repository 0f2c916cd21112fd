"""Fragmentation and FGD's score: equal to the published definition, in exact integers."""

from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given, strategies

from scheduler.core.model import requests
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import fragmentation, tables
from scheduler.core.snapshot import snapshots
from tests.core.placement import states
from tests.core.placement.score.references import expected, published


@given(states.snapshots(), states.targets())
def test_the_measure_is_the_published_definition(snapshot: snapshots.Snapshot, wanted: targets.TargetWorkload) -> None:
    rows = np.arange(len(snapshot.up))
    measure = fragmentation.compile_fragmentation_measure(snapshot.topology, wanted)
    measured = measure.unusable_gpu_capacity(snapshot.gpu_free.astype(np.int64), snapshot.cpu_free, rows)
    assert measured.tolist() == [expected(snapshot, row, wanted) for row in rows.tolist()]
    assert measure.total == wanted.total_pod_count


@given(states.snapshots(), states.targets())
def test_large_fleets_are_measured_in_pieces(snapshot: snapshots.Snapshot, wanted: targets.TargetWorkload) -> None:
    rows = np.arange(len(snapshot.up))
    measure = fragmentation.compile_fragmentation_measure(snapshot.topology, wanted)
    gpu, cpu = snapshot.gpu_free.astype(np.int64), snapshot.cpu_free
    whole = measure.unusable_gpu_capacity(gpu, cpu, rows)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(fragmentation, "CHUNK", 1)
        assert measure.unusable_gpu_capacity(gpu, cpu, rows).tolist() == whole.tolist()
    some = rows[::2]
    assert measure.unusable_gpu_capacity(gpu[some], cpu[some], some).tolist() == whole[some].tolist()


def test_partitions_do_not_count() -> None:
    """MIG pods have no milli-shares."""
    fleet = states.fleet([states.machine("a", 2)])
    whole, cut = requests.PodRequest(gpus=1), requests.PodRequest(gpus=1, mig="1g.5gb")
    wanted = targets.build_workload_from_requests([(whole, 2), (cut, 5), (whole, 3)])
    measure = fragmentation.compile_fragmentation_measure(fleet, wanted)
    assert (measure.count.tolist(), measure.total) == ([5], 5)


def test_whole_gpus_are_taken_from_the_lowest_index() -> None:
    free = np.array([[1000, 400, 1000, 1000], [0, 1000, 0, 0], [1000, 1000, 1000, 1000]])
    assert fragmentation.free_milli_after_whole_gpus(free, 1000, 2).tolist() == [
        [0, 400, 0, 1000],
        [0, 0, 0, 0],
        [0, 0, 1000, 1000],
    ]
    assert fragmentation.free_milli_after_whole_gpus(free, 1000, 0) is free


def test_a_share_is_tried_on_every_gpu() -> None:
    free = np.array([[1000, 400]])
    assert fragmentation.free_milli_after_share(free, 300).tolist() == [[[700, 400], [1000, 100]]]


@pytest.mark.parametrize("total", [1, 7, 5537, 7748, 1_000_003])
def test_scores_equal_the_sigmoid_on_both_sides_of_every_step(total: int) -> None:
    steps = tables.fragmentation_score_thresholds(total)
    assert len(steps) == 99 and (np.diff(steps) > 0).all()
    for score, step in enumerate(steps.tolist(), start=1):
        assert published(step, total) == score
        assert published(step - 1, total) == score - 1


@given(strategies.integers(-10_000, 10_000), strategies.integers(1, 9000))
def test_the_score_is_the_sigmoid(fall_milli: int, total: int) -> None:
    fall = fall_milli * total + fall_milli % 7
    table = states.tables_of(
        states.fleet([states.machine("a", 1)]), targets.build_workload_from_requests([(requests.PodRequest(), total)])
    )
    assert table.popular.total == total
    assert table.fragmentation_decrease_to_score(np.array([fall])).tolist() == [published(fall, total)]


def test_a_score_near_zero_is_worth_forty_milli() -> None:
    assert [published(Fraction(milli).numerator, 1) for milli in (-41, -40, 0, 40, 41)] == [48, 49, 50, 50, 51]
