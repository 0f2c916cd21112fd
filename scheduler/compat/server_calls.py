"""Released names of the webhook and the explain API that Muster itself no longer uses."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TypeVar

from scheduler.core.snapshot import snapshots
from scheduler.endpoints.explain import unavailable_gpus
from scheduler.endpoints.webhook import admission
from scheduler.inputs.cluster import fleet, mirror

_Value = TypeVar("_Value")


@dataclass(frozen=True, slots=True)
class Overlay(Mapping[mirror.Key, _Value]):
    """A read-only mapping in which a manifest's objects (`own`) override the cluster's objects (`below`)."""

    own: Mapping[mirror.Key, _Value]
    below: Mapping[mirror.Key, _Value]

    def __getitem__(self, key: mirror.Key) -> _Value:
        return self.own[key] if key in self.own else self.below[key]

    def __iter__(self) -> Iterator[mirror.Key]:
        return iter({**self.below, **self.own})

    def __len__(self) -> int:
        return len({**self.below, **self.own})


def failed_gpus(compiled: fleet.Compiled, snapshot: snapshots.Snapshot) -> unavailable_gpus.Masks:
    """Return a bit mask for each node of the GPUs that have failed or are tainted."""
    return unavailable_gpus.of(compiled, snapshot).failed


def answer(known: admission.ClusterLookup, body: bytes | bytearray) -> bytes:
    """Return the webhook's response body for an AdmissionReview. Raises `BadRequest` unless it reviews a pod."""
    return admission.review_pod(known, body)[0]
