"""What the releases offered of the webhook and the explanations, and no program of Muster calls."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TypeVar

from scheduler.cluster import fleet, mirror
from scheduler.explain import unavailable_gpus
from scheduler.snapshot import snapshots
from scheduler.web import admission

_Value = TypeVar("_Value")


@dataclass(frozen=True, slots=True)
class Overlay(Mapping[mirror.Key, _Value]):
    """What the manifest has, and below it what the cluster has."""

    own: Mapping[mirror.Key, _Value]
    below: Mapping[mirror.Key, _Value]

    def __getitem__(self, key: mirror.Key) -> _Value:
        return self.own[key] if key in self.own else self.below[key]

    def __iter__(self) -> Iterator[mirror.Key]:
        return iter({**self.below, **self.own})

    def __len__(self) -> int:
        return len({**self.below, **self.own})


def failed_gpus(compiled: fleet.Compiled, snapshot: snapshots.Snapshot) -> unavailable_gpus.Masks:
    """Return the GPUs of each node that have failed or that a taint keeps pods off, as bits, (N,)."""
    return unavailable_gpus.of(compiled, snapshot).failed


def answer(known: admission.ClusterLookup, body: bytes | bytearray) -> bytes:
    """Answer one review.

    Raises
    ------
    BadRequest
        Not a review of a pod.
    """
    return admission.decided(known, body)[0]
