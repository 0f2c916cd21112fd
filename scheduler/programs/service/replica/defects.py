"""Contains unexpected exceptions: a side task starts again, and a term quarantines an object and begins again."""

import asyncio
import contextlib
import functools
import math
import traceback
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.common import bad_input, exit_errors
from scheduler.common.apiserver import backoffs
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.documents import in_force
from scheduler.controller.messages import step_messages
from scheduler.controller.writer import fenced_client, kubernetes_events
from scheduler.inputs.cluster import caches, quarantines
from scheduler.inputs.workloads import operators
from scheduler.programs.service.replica import missed_pods, suspects

TERM = "term"
"""The part that consists of the informer store, the recovery, the control loop and the writes of plans."""

PAUSES = backoffs.Backoff(0.5, 60.0)

CALM_S = 300.0
"""Failures of a part that are further apart do not lengthen its pause."""

REVIEW_S = 5.0

type Job = Callable[[], Coroutine[Any, Any, None]]

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Defects:
    """The exceptions of one process.

    Attributes
    ----------
    counts, in_a_row : Counter of part
        All failures, and the recent ones. A quarantine starts the latter afresh, because the next term will differ.
    """

    quarantine: quarantines.Quarantine = field(default_factory=quarantines.Quarantine)
    counts: Counter[str] = field(default_factory=lambda: Counter({TERM: 0}))
    in_a_row: Counter[str] = field(default_factory=Counter)
    _failed_at: dict[str, float] = field(default_factory=dict)

    def count(self, part: str, error: BaseException, **facts: object) -> None:
        now = asyncio.get_running_loop().time()
        self.in_a_row[part] = 1 + (self.in_a_row[part] if now < self._failed_at.get(part, -math.inf) + CALM_S else 0)
        self._failed_at[part] = now
        self.counts[part] += 1
        # As text, because structlog's own rendering can include all variables, which hold the whole cluster.
        log.error(
            "internal error; this part begins again",
            part=part,
            exception="".join(traceback.format_exception(error)),
            **facts,
        )

    def pause_s(self, part: str) -> float:
        return PAUSES.pause_s(self.in_a_row[part])

    async def keep_running(self, name: str, job: Job) -> None:
        """Run a side task until it returns or the leadership is lost. Each attempt is a task, whose listeners end with it."""
        self.counts[name] += 0  # A rate needs the series before the first failure.
        while True:
            try:
                return await asyncio.create_task(job(), name=name)
            except Exception as error:
                if _is_cancelling() or all(isinstance(each, fenced_client.Fenced) for each in _leaves(error)):
                    raise
                self.count(name, error)
            await asyncio.sleep(self.pause_s(name))

    def contain(
        self, raised: Exception, cache: caches.ClusterCache, documents: in_force.Documents, began: bool
    ) -> bool:
        """Quarantine the likeliest cause of a term's end. Return False for a lost leadership or a start that cannot work."""
        error = next((each for each in _leaves(raised) if not isinstance(each, fenced_client.Fenced)), None)
        if error is None or _is_cancelling():
            return False
        found = suspects.find(error, cache, documents)
        if isinstance(error, exit_errors.EXPECTED) and not (began or (found and isinstance(error, bad_input.BadInput))):
            return False
        chosen = self.quarantine.quarantine_likeliest_suspect(
            quarantines.Failure(suspects.site(error), found, asyncio.get_running_loop().time())
        )
        if chosen:
            self.in_a_row[TERM] = 0
        self.count(TERM, error, quarantined=chosen and f"{chosen.kind} {chosen.key}")
        return True

    async def await_retries(self, cache: caches.ClusterCache) -> list[quarantines.Suspect]:
        """Wait until quarantined objects are to be tried again and return them, or nothing once all are gone."""
        state_of, now = functools.partial(_state, cache), asyncio.get_running_loop().time
        self.quarantine.prune_and_list_due_retries(state_of, now())
        while self.quarantine.entries:
            await asyncio.sleep(REVIEW_S)
            if due := self.quarantine.prune_and_list_due_retries(state_of, now()):
                return due
        return []


async def report(cache: caches.ClusterCache, record: missed_pods.Record) -> None:
    """Record an Event on each object that the informer store cannot read, and again before it expires, until cancelled."""
    while True:
        problems, left_out = dict(cache.store.unreadable), dict(cache.store.left_out)
        for (kind, key), item in (left_out | cache.store.partly_read).items():
            text = (step_messages.left_out if (kind, key) in left_out else step_messages.partly_read)(
                problems[kind, key]
            )
            about = item.get("apiVersion", ""), item.get("kind") or await cache.store.api_kind(kind)
            subject = kubernetes_events.Subject(*about, key[0], key[1], item["metadata"].get("uid", ""))
            record(subject, kubernetes_events.Reason.SET_ASIDE, text)
        await asyncio.sleep(REVIEW_S)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(missed_pods.REPEAT_S if cache.store.unreadable else None):
                await cache.await_gaps()


def _state(cache: caches.ClusterCache, suspect: quarantines.Suspect) -> list[object]:
    """Return what must change for an object to be tried again: not its heartbeats, nor what Muster reports on it."""
    if suspect.kind != quarantines.GANGS:
        key = suspect.namespace, suspect.name
        return _written(cache.store.left_out.get((suspect.kind, key)) or cache.store[suspect.kind].get(key))
    members = cache.gangs.members(suspect.key)
    gang = cache.gang_of(members[0]) if members else None
    own = [(pod.uid, pod.labels, pod.annotations, pod.deleting, pod.finished, pod.cpu_milli) for pod in members]
    return [*own, *_written(operators.of(gang).object_with_gang_settings(gang, cache.gangs.objects))] if gang else []


def _written(item: JsonObject | None) -> list[object]:
    if not item:
        return []
    metadata, status = item.get("metadata") or {}, item.get("status") or {}
    return [
        item.get("spec"),
        *map(metadata.get, ("uid", "labels", "annotations", "deletionTimestamp")),
        *map(status.get, ("allocatable", "capacity", "allocation", "phase")),
    ]


def _is_cancelling() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for part in error.exceptions:
            yield from _leaves(part)
    else:
        yield error
