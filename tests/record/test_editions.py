"""An edition of the queue's rules decides as it did: a rule that decides otherwise needs the next one.

The digests are those of the last program that had the edition as its own.
"""

import hashlib
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from scheduler.gang import events, queue_config
from scheduler.record import lines
from tests.gang.test_followed_gangs import led
from tests.gang.test_machine_live import NAMES, core, elastic, gang, gpus


def resized() -> Iterator[events.Event]:
    yield events.GangSubmitted(gang("g", 2))
    role = gang("g", 2).roles[0]
    larger = replace(role, request=replace(role.request, cpu_milli=9000))
    yield events.GangChanged(replace(gang("g", 2), roles=(larger,)), (0, 1))


def quota_used_up() -> Iterator[events.Event]:
    yield events.GangSubmitted(gang("low", 2, tenant="ml"))
    yield events.GangSubmitted(gang("high", 1, tenant="ml", priority=5))


def more_than_was_kept() -> Iterator[events.Event]:
    yield from (events.Occupied(name, name, gpus(1)) for name in NAMES[1:])
    yield events.GangSubmitted(elastic("g", 3))
    yield events.GangChanged(elastic("g", 3, 3))


def new_leader() -> Iterator[events.Event]:
    yield events.GangSubmitted(led("first", 1))
    yield events.GangSubmitted(gang("vip", 1, within="b0/r0", priority=1))
    yield events.GangChanged(led("first", 1), (-1,))
    yield events.GangSubmitted(gang("later", 3))


def leader_is_due() -> Iterator[events.Event]:
    yield from (events.GangSubmitted(gang(rack, 1, 1, within=f"b0/{rack}")) for rack in ("r0", "r1"))
    yield events.GangSubmitted(led("first", 1))
    yield events.GangSubmitted(gang("later", 3))


def leader_comes() -> Iterator[events.Event]:
    yield events.GangSubmitted(led("first", 1))
    yield events.GangChanged(replace(led("first", 1), decision_id="7f3a"))
    yield events.GangChanged(led("first", 1, priority=1), (0,))
    yield events.GangSubmitted(gang("later", 4, 4))


STORIES: dict[Any, dict[str, Any]] = {
    resized: {},
    quota_used_up: {"quotas": (queue_config.Quota("ml", 8),), "preempt": True},
    more_than_was_kept: {"reservation_s": 120.0},
    new_leader: {},
    leader_is_due: {"patience_s": 5.0},
    leader_comes: {},
}

DIGESTS = {
    5: "fabc0827 abf546d3 2264c75e 524359bc d448d32b 207925b5",
    6: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 207925b5",
    7: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 207925b5",
    8: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 363cfb89",
    9: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 363cfb89",
    10: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 363cfb89",
    11: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 363cfb89",
    12: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 363cfb89",
    13: "d0f203ba 60de5513 52e13aa9 69af98ee afef7da9 363cfb89",
}
"""By edition, one for each story."""


def digest(story: Any, edition: int) -> str:
    """Return a digest of the states after all events of a story."""
    machine, hasher = core(edition=edition, **STORIES[story]), hashlib.blake2b(digest_size=4)
    for number, event in enumerate(story()):
        machine.handle(event, 10.0 * number)
        hasher.update(lines.digest(machine).encode())
    return hasher.hexdigest()


@pytest.mark.parametrize("edition", DIGESTS)
def test_an_edition_decides_as_it_did(edition: int) -> None:
    assert [digest(story, edition) for story in STORIES] == DIGESTS[edition].split()
