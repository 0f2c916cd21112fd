"""Observed gangs for tests without a cluster."""

from scheduler.core.model import gangs, requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs

IDENTITY = observed_gangs.Identity("ml", "gang-train", "Annotated")
ASKED = gangs.Gang("ml/gang-train", (gangs.Role("w", 2, requests.PodRequest(gpus=1)),))


def seen(size: int, problem: str = "", complete: bool = True) -> observed_gangs.ObservedGang:
    members = tuple(
        observed_gangs.Member(rank, "w", rank, pods.Pod("ml", f"w-{rank}", f"u{rank}", "1", {}, {}))
        for rank in range(size)
    )
    gang = ASKED if complete else None
    return observed_gangs.ObservedGang(
        IDENTITY, pods.Owner(), gang, members, problem=problem, missing=int(not complete)
    )
