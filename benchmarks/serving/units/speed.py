"""The decision machine's processor time for a large unit and for many waiting ones. This also runs on release 0.8.0."""

from benchmarks.serving.units import muster
from benchmarks.serving.units.episodes import STAGES, Cluster, Unit, Work

RACKS = {f"node-{number:03}": f"rack-{number // 40}" for number in range(1000)}
GPUS = (2, 4)
"""Of a prefill and of a decode replica."""


class _Scene:
    """A cluster in which jobs of whole nodes, which nothing preempts, hold so many nodes."""

    def __init__(self, busy_nodes: int) -> None:
        self.cluster = Cluster(RACKS)
        self.scheduler = muster.Muster(self.cluster, preempts=False)
        for first in range(0, busy_nodes, 25):
            self.submit(Work(f"large-{first}", min(25, busy_nodes - first), 8))

    def submit(self, work: Work) -> None:
        self.cluster.waiting.add(work)
        self.scheduler.submitted(work)

    def submit_unit(self, model: str, counts: tuple[int, int]) -> None:
        self.cluster.sizes[unit := Unit(model, 0)] = counts
        for stage, count, gpus in zip(STAGES, counts, GPUS, strict=True):
            for number in range(count):
                self.submit(Work(f"{model}-{stage}-{number}", 1, gpus, unit, stage))


def large_unit_s() -> float:
    """Return the time to start 64 + 64 replicas in a half-full cluster."""
    scene = _Scene(len(RACKS) // 2)
    scene.submit_unit("first", (1, 1))  # The first replicas fill caches.
    scene.scheduler.decided_s = 0.0
    scene.submit_unit("large", (64, 64))
    assert not scene.cluster.waiting
    return scene.scheduler.decided_s


def waiting_units_s() -> float:
    """Return the time to queue 50 units of 4 + 2 replicas in a full cluster, and to replace a job of one GPU 100 times."""
    scene = _Scene(len(RACKS) - 1)
    scene.submit(Work("medium", 1, 7))
    scene.submit(small := Work("small", 1, 1))
    scene.scheduler.decided_s = 0.0
    for number in range(50):
        scene.submit_unit(f"model-{number}", (4, 2))
    for number in range(100):
        scene.cluster.now += 1
        del scene.cluster.placed[small]
        scene.scheduler.ended(small)
        scene.submit(small := Work(f"small-{number}", 1, 1))
    assert len(scene.cluster.waiting) == 300
    return scene.scheduler.decided_s
