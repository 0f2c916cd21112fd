"""What the releases offered of the explanations, and no program of Muster calls."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TypeVar

from scheduler.cluster import fleet, mirror
from scheduler.explain import unavailable_gpus
from scheduler.snapshot import snapshots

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
