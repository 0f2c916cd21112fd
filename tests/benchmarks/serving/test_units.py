"""The accounts of the benchmark of disaggregated models agree with episodes that were worked out on paper."""

from collections import Counter
from functools import partial

import pytest

from benchmarks.serving import kube_models
from benchmarks.serving.units import episodes, kube_scheduler, muster
from benchmarks.serving.units.episodes import Cluster, Demand, Job, Scaling, Unit, Work

CHAT, SHAPES = Unit("chat", 0), ((1, 2), (1, 8))


def kube(preempts=False):
    profile = kube_models.PROFILES["MostAllocated"]
    return partial(kube_scheduler.KubeScheduler, profile=profile, preempts=preempts, seed=0)


@pytest.mark.parametrize(
    ("scheduler", "expected"),
    [
        # Prefill holds 4 GPUs from 100 to 300 s. The late job finds a whole node only when the unit ends.
        (kube(), {"useless": 800, "starting": 200, "missing": 200, "free": 600, "outside": 200, "waiting": 100}),
        (partial(muster.Muster, preempts=False), {"starting": 200, "missing": 600, "free": 600, "outside": 200}),
        # Decode evicts the first job after 100 s. That starts over at 500 s, and the late job waits until the end.
        (kube(preempts=True), {"lost": 800, "free": 1200, "outside": 400, "waiting": 200}),
    ],
    ids=["kube-scheduler", "Muster", "kube-scheduler preempts"],
)
def test_a_unit_that_finds_twelve_gpus_free_only_after_a_job(scheduler, expected):
    jobs = [Job(0, Work("first", 1, 8), 300), Job(10, Work("long", 1, 4), 9000), Job(400, Work("late", 1, 8), 9000)]
    scalings = [Scaling(100, CHAT, (2, 1), SHAPES), Scaling(500, CHAT, (0, 0), SHAPES)]
    sums = episodes.play(Demand({"a0": "a", "b0": "b"}, scalings, jobs, 50, 600), scheduler)
    assert +sums == {"units": 1, "jobs": 1, "seconds": 550, "waiting": 100} | expected


def test_a_unit_that_never_serves_counts_until_its_end_and_the_warm_up_does_not():
    early, late = (Unit(name, 0) for name in ("early", "late"))
    changes = (0, early, (1, 1)), (150, CHAT, (1, 1)), (180, CHAT, (0, 0)), (190, late, (1, 1))
    sums = episodes.play(Demand({"a0": "a"}, [Scaling(*each, SHAPES) for each in changes], [], 100, 200), kube())
    held_s = 100 + 30 + 10
    expected = {"useless": 2 * held_s, "missing": held_s, "starting": 40, "units": 2, "never served": 2, "seconds": 100}
    assert +sums == Counter(expected)


def test_kube_scheduler_keeps_a_slice_in_the_rack_of_its_first_pod_and_other_slices_out():
    first, second = (Unit("chat", number, needs_rack=True) for number in range(2))
    cluster = Cluster({"a0": "a", "b0": "b", "b1": "b"})
    cluster.placed[Work("job", 1, 4)] = ["a0"]
    scheduler = kube()(cluster)
    for unit in (first, second):
        for stage, shape in zip(episodes.STAGES, SHAPES, strict=True):
            cluster.waiting.add(work := Work(f"{stage}-{unit.number}", *shape, unit, stage))
            scheduler.submitted(work)
    racks = {work.name: cluster.racks[nodes[0]] for work, nodes in cluster.placed.items()}
    assert racks == {"job": "a", "prefill-0": "a", "prefill-1": "b", "decode-1": "b"}
