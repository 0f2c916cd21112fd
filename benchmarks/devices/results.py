"""Plays all streams under all contestants, and turns the sums into the table and the figures."""

import functools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks import figure
from benchmarks.devices import allocators, installations, replays, rivals, streams
from benchmarks.devices.cases import Case
from simulator import workers
from simulator.report import sheet

PLUGIN, PLAIN, EXPERT, PUBLISHED = "device plugin", "plain claim", "expert's claim", "published rule"
MUSTER = f"Muster, {installations.OWN_DRIVER}"
OWN_QUEUE = ", own queue"

MEASURES = {
    "poor choices": ("poor", "counted", 100),
    "wait": ("wait_s", "pods", 1 / 60),
    "wait for a whole node": ("whole-node wait_s", "whole-node pods", 1 / 60),
    "empty nodes": ("empty nodes", "pods", 1),
}
"""Each measure is one sum divided by another, times a factor."""


def contestants(case: Case) -> dict[str, Callable[[], replays.Queue]]:
    """Return those that can serve a case. A device plugin neither chooses NICs with GPUs nor creates partitions."""

    def in_same_queue(placer: Callable[..., replays.Placer], *more: str) -> Callable[[], replays.Queue]:
        return lambda: replays.SameQueue(placer(case, *more))

    has_plugin = not (case.nic_share or case.is_mig)
    sources = [source for source in installations.SOURCES if has_plugin or source != installations.DEVICE_PLUGIN]
    every = {PLUGIN: in_same_queue(rivals.DevicePlugin)} if has_plugin else {}
    every[PLAIN] = in_same_queue(rivals.PlainClaim)
    if case.is_mig:
        every[PUBLISHED] = in_same_queue(rivals.LeastFragmentation)
    else:
        every[EXPERT] = in_same_queue(rivals.ExpertClaim)
    for source in sources:
        every[f"Muster, {source}"] = in_same_queue(installations.Placement, source)
    # The own queue takes most of the time. On NVIDIA's DRA driver, it would repeat the row of Muster's own driver.
    for source in (source for source in sources if not case.is_mig and source != installations.NVIDIA_DRIVER):
        every[f"Muster, {source}{OWN_QUEUE}"] = functools.partial(installations.OwnQueue, case, source)
    return every


class Run(NamedTuple):
    case: Case
    contestant: str
    mix: str
    seed: int
    pods: int


def _play(traces: Path, run: Run, _: workers.Stopped) -> Counter[str]:
    pods = streams.draw(run.case, run.mix, run.seed, run.pods, traces)
    return replays.replayed(run.case, pods, contestants(run.case)[run.contestant]())


class Bench:
    """The sums of all runs. The measures of a contestant pool the pods of all its streams."""

    def __init__(self, cases: Sequence[Case], drawn: streams.Streams, traces: Path, processes: int) -> None:
        allocators.programs()
        runs = [
            Run(case, contestant, mix, seed, drawn.mig_pods if case.is_mig else drawn.pods)
            for case in cases
            for contestant in contestants(case)
            for mix in (drawn.mig_mixes if case.is_mig else drawn.mixes)
            for seed in (drawn.seeds[:1] if case.is_mig else drawn.seeds)  # MIG has more mixes and longer streams.
        ]
        self._cases = cases
        self._sums = dict(zip(runs, workers.answers(functools.partial(_play, traces), runs, processes), strict=True))

    def value(self, case: Case, contestant: str, measure: str) -> float:
        own = (sums for run, sums in self._sums.items() if sums and (run.case, run.contestant) == (case, contestant))
        total, (part, whole, factor) = sum(own, Counter[str]()), MEASURES[measure]
        return factor * total[part] / total[whole]

    def table(self) -> sheet.Sheet:
        rows = [
            (case.name, name, *(f"{self.value(case, name, each):.2f}" if _has(case, each) else "" for each in MEASURES))
            for case in self._cases
            for name in contestants(case)
        ]
        columns = "<case|<contestant|poor, %|wait, min|wait for a whole node, min|empty nodes"
        return sheet.sheet(
            "devices", columns, rows, "The GPUs are simulated, and the rivals' choice of nodes is a model."
        )

    def measurements(self) -> Iterator[tuple[str, figure.Measurement]]:
        def against(case: Case, name: str, rival: str, measure: str) -> figure.Measurement:
            return lambda: self.value(case, name, measure) / self.value(case, rival, measure)

        for case in self._cases:
            if case.is_mig or case.nic_share:
                yield case.name, functools.partial(self.value, case, MUSTER, "poor choices")
            else:
                yield f"against the expert: {case.name}", against(case, MUSTER, EXPERT, "poor choices")
                own_queue = against(case, MUSTER + OWN_QUEUE, EXPERT, "poor choices")
                yield f"with own queue against the expert: {case.name}", own_queue
            for measure in () if case.is_mig else ("wait for a whole node", "empty nodes"):
                yield f"{measure} against MostAllocated: {case.machine_model}", against(case, MUSTER, PLAIN, measure)

    def as_json(self) -> list[dict[str, object]]:
        return [run._asdict() | {"case": run.case.name, "sums": sums} for run, sums in self._sums.items()]


def _has(case: Case, measure: str) -> bool:
    return not (case.is_mig and measure.startswith("wait"))
