"""Everything that happened to the allocations of all claims of a cluster: which devices, and who wrote them.

The API server keeps with each object who wrote which field last (``managedFields``), so that an allocation says by itself
whose decision it was.
"""

import contextlib
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any, Self

from scheduler.common.apiserver import client, paths
from tests.live import teams, watches

OURS = "muster"
"""The field manager of Muster's writes."""


@dataclass(frozen=True, slots=True)
class Given:
    """What a claim held from a revision on; no devices for a claim that is gone or not allocated."""

    revision: int
    claim: str
    devices: tuple[str, ...]
    writers: frozenset[str]


@dataclass(slots=True)
class Allocations:
    """The story of all claims."""

    seen: list[Given] = field(default_factory=list)

    @classmethod
    @contextlib.asynccontextmanager
    async def watching(cls, api: client.Client) -> AsyncIterator[Self]:
        """Watch until the end of the block."""
        story, path = cls(), paths.of(paths.RESOURCE, "resourceclaims")
        async with watches.watching(api, path, lambda claim, there: story.seen.append(given(claim, there))):
            yield story

    @property
    def claims(self) -> set[str]:
        """Return the claims that were allocated at some time."""
        return {request.claim for request in self.seen if request.devices}

    def faults(self) -> Iterator[str]:
        """Yield what was wrong at some instant: a device in two claims, or an allocation that somebody else wrote."""
        for request in self.seen:
            if request.devices and request.writers != {OURS}:
                writers = ", ".join(sorted(request.writers)) or "nobody"
                yield f"revision {request.revision}: {request.claim} was allocated by {writers}"
        yield from self.conflicts()

    def conflicts(self) -> Iterator[str]:
        """Yield each device that was in two claims at some instant, whoever allocated them."""
        now: dict[str, tuple[str, ...]] = {}
        for request in sorted(self.seen, key=lambda each: each.revision):
            now[request.claim] = request.devices
            holders: dict[str, str] = {}
            for claim, devices in now.items():
                for device in devices:
                    if device in holders:
                        yield f"revision {request.revision}: {device} is in {holders[device]} and in {claim}"
                    holders[device] = claim


def given(claim: dict[str, Any], there: bool) -> Given:
    metadata = claim["metadata"]
    devices = tuple(teams.allocated(claim)) if there else ()
    name = f"{metadata['namespace']}/{metadata['name']}"
    return Given(int(metadata["resourceVersion"]), name, devices, writers(claim))


def writers(claim: dict[str, Any]) -> frozenset[str]:
    """Return who wrote the allocation of a claim."""
    fields = claim["metadata"].get("managedFields") or ()
    return frozenset(entry["manager"] for entry in fields if "f:allocation" in entry["fieldsV1"].get("f:status", {}))
