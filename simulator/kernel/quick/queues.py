"""Pending jobs, in request groups and ordered by starvation deadline, compiled: twin of ``gang.parts.queues``.

A request group is a class of jobs with a power of two for their expected run times. The jobs of each are a skew heap, which
needs no more memory than two numbers for each job.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from simulator.kernel import jit, replay

type Ints = NDArray[np.int64]

NOBODY = replay.NOBODY

POWERS = 64
"""Request groups of a class; the last power of two stands for all that are longer."""

FRONT = -np.inf
"""The `Queue.due` of a job whose reservation has begun. It was the first of its urgency in its heap, so it stays there."""

STARTED = -1e300
"""Replaces `FRONT` when that job starts. It is still before all others, whom its nodes exclude until the round ends."""

UNKNOWN, PROSPECT, NO_PROSPECT = range(3)
"""The values of `Queue.outlook`."""

SKIPPED = 3
"""Added to the outlook of a class for as long as `first_due` is to skip it."""


class Queue(NamedTuple):
    """By job: `urgency` and `due` are its place in the queue, `left` and `right` its children in its group's heap.

    `shape` is its request group. By group: `head` is its first job; `refused` and `blocked` are as in
    ``queues.RequestGroup``. `shapes` lists the groups that have jobs, as many as `listed` says.
    `stack` is a buffer.

    `priority_due` is ``QueueEntry.priority_deadline`` by job, and `waiting` counts the jobs of each urgency.

    By class: whether it is `large` and so tried first, its `outlook` beside the jobs that have no end, and when the debts
    of its nodes are `paid_at`.
    """

    urgency: Ints
    due: NDArray[np.float64]
    shape: Ints
    left: Ints
    right: Ints
    head: Ints
    refused: NDArray[np.bool_]
    blocked: NDArray[np.bool_]
    shapes: Ints
    listed: Ints
    stack: Ints
    priority_due: NDArray[np.float64] = np.zeros(0)
    waiting: Ints = np.zeros(0, dtype=np.int64)
    large: NDArray[np.bool_] = np.zeros(0, dtype=np.bool_)
    outlook: Ints = np.zeros(0, dtype=np.int64)
    paid_at: NDArray[np.float64] = np.zeros(0)


def new_queue(urgency: Ints, classes: int) -> Queue:
    """Allocate an empty queue for jobs of some urgencies."""
    jobs, group_count = len(urgency), classes * POWERS
    return Queue(
        urgency=urgency,
        due=np.zeros(jobs),
        shape=np.zeros(jobs, dtype=np.int64),
        left=np.full(jobs, NOBODY, dtype=np.int64),
        right=np.full(jobs, NOBODY, dtype=np.int64),
        head=np.full(group_count, NOBODY, dtype=np.int64),
        refused=np.zeros(group_count, dtype=np.bool_),
        blocked=np.zeros(group_count, dtype=np.bool_),
        shapes=np.zeros(group_count, dtype=np.int64),
        listed=np.zeros(1, dtype=np.int64),
        stack=np.zeros(2 * jobs + 1, dtype=np.int64),
        priority_due=np.full(jobs, np.inf),
        waiting=np.zeros(urgency.max(initial=0) + 1, dtype=np.int64),
        large=np.zeros(classes, dtype=np.bool_),
        outlook=np.full(classes, UNKNOWN, dtype=np.int64),
        paid_at=np.full(classes, -np.inf),
    )


@jit.hot
def is_before(queue, job, other):  # type: ignore[no-untyped-def]
    """Return whether a job comes before another one; every job comes before `NOBODY`."""
    if other == NOBODY:
        return True
    return (queue.urgency[job], queue.due[job], job) < (queue.urgency[other], queue.due[other], other)


@jit.hot
def is_at_front(queue, job):  # type: ignore[no-untyped-def]
    """Return whether a job waits and its reservation has begun."""
    return queue.due[job] == FRONT


@jit.hot
def excludes_equals(queue, job, now):  # type: ignore[no-untyped-def]
    """Return whether a job may have nodes reserved against jobs of its own urgency."""
    return is_at_front(queue, job) or max(queue.due[job], queue.paid_at[queue.shape[job] // POWERS]) <= now


@jit.hot
def has_several(queue, group):  # type: ignore[no-untyped-def]
    """Return whether a request group that has a job has more."""
    return queue.left[queue.head[group]] != NOBODY or queue.right[queue.head[group]] != NOBODY


@jit.inner
def add(queue, job, kind, due, lasts_s):  # type: ignore[no-untyped-def]
    """Queue a job of a class."""
    power = 0
    while 2.0**power < lasts_s and power < POWERS - 1:
        power += 1
    group = kind * POWERS + power
    queue.due[job] = due
    queue.shape[job] = group
    queue.waiting[queue.urgency[job]] += 1
    if queue.head[group] == NOBODY:
        queue.shapes[queue.listed[0]] = group
        queue.listed[0] += 1
    queue.head[group] = _merge(queue, queue.head[group], job)


@jit.hot
def step_s(queue, job):  # type: ignore[no-untyped-def]
    """Return the upper bound, in seconds, on the expected run times of jobs in this job's request group."""
    return 2.0 ** (queue.shape[job] % POWERS)


@jit.inner
def remove(queue, job):  # type: ignore[no-untyped-def]
    """Take the first job of a request group out; a group without jobs is forgotten."""
    group = queue.shape[job]
    queue.due[job] = max(queue.due[job], STARTED)
    queue.waiting[queue.urgency[job]] -= 1
    queue.head[group] = _merge(queue, queue.left[job], queue.right[job])
    if queue.head[group] != NOBODY:
        return
    queue.refused[group] = False
    queue.blocked[group] = False
    queue.listed[0] -= 1
    for i in range(queue.listed[0]):
        if queue.shapes[i] == group:
            queue.shapes[i] = queue.shapes[queue.listed[0]]


@jit.inner
def unblock(queue, whole, free_gpus):  # type: ignore[no-untyped-def]
    """Unblock the request groups that need no more `whole` GPUs than are free, so that their jobs are tried again."""
    for i in range(queue.listed[0]):
        if whole[queue.shapes[i] // POWERS] <= free_gpus:
            queue.blocked[queue.shapes[i]] = False


@jit.inner
def first_open(queue, whole, free_gpus):  # type: ignore[no-untyped-def]
    """Return the first queued job that might fit, or `NOBODY`."""
    first = NOBODY
    for i in range(queue.listed[0]):
        group = queue.shapes[i]
        closed = queue.blocked[group] or (queue.refused[group] and whole[group // POWERS] > free_gpus)
        if not closed and (first == NOBODY or _rank(queue, queue.head[group]) < _rank(queue, first)):
            first = queue.head[group]
    return first


@jit.inner
def first_due(queue, now, urgencies):  # type: ignore[no-untyped-def]
    """Return the first job that may no longer be overtaken, did not fit and may have a prospect, or `NOBODY`.

    Within a priority, the jobs that are protected only against waiting jobs of a lower one come last.
    """
    first = protected = NOBODY
    lowest = urgencies - 1
    while lowest and not queue.waiting[lowest]:
        lowest -= 1
    depth = 0
    for i in range(queue.listed[0]):
        if queue.refused[queue.shapes[i]] and queue.outlook[queue.shapes[i] // POWERS] < NO_PROSPECT:
            queue.stack[depth] = queue.head[queue.shapes[i]]
            depth += 1
    while depth:
        depth -= 1
        job = queue.stack[depth]
        if job == NOBODY or not is_before(queue, job, first):
            continue
        if queue.due[job] <= now:
            if queue.urgency[job] < lowest or excludes_equals(queue, job, now):
                first = job
        # Behind a job within its deadline, only a lower-priority job can be past its own.
        elif queue.urgency[job] < lowest:
            if queue.priority_due[job] <= now and (
                protected == NOBODY or _priority_key(queue, job) < _priority_key(queue, protected)
            ):
                protected = job
            queue.stack[depth] = queue.left[job]
            queue.stack[depth + 1] = queue.right[job]
            depth += 2
    if protected != NOBODY and (first == NOBODY or queue.urgency[protected] < queue.urgency[first]):
        return protected
    return first


@jit.hot
def _rank(queue, job):  # type: ignore[no-untyped-def]
    goes_first = queue.large[queue.shape[job] // POWERS] or is_at_front(queue, job)
    return queue.urgency[job], np.int64(not goes_first), queue.due[job], job


@jit.hot
def _priority_key(queue, job):  # type: ignore[no-untyped-def]
    return queue.urgency[job], queue.priority_due[job], job


@jit.inner
def _merge(queue, first, second):  # type: ignore[no-untyped-def]
    """Make one heap of two, and return its root."""
    root = NOBODY
    parent = NOBODY
    while first != NOBODY or second != NOBODY:
        if first == NOBODY or not is_before(queue, first, second):
            first, second = second, first
        if parent == NOBODY:
            root = first
        else:
            queue.left[parent] = first
        if second == NOBODY:
            break
        parent = first
        first = queue.right[parent]
        queue.right[parent] = queue.left[parent]
    return root
