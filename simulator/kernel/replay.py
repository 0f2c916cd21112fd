"""The queue and the clock, compiled: twin of ``gang.decision_machine`` and ``simulator.replay`` for plain workloads.

A plain workload has standalone pods, and gangs with at most one pod on a node, whose last pod may be smaller. The
queue is ``skip`` or ``fifo``, and there are no quotas, preemptions or failures. On such workloads, this code makes the
same decisions as the machine, at the same moments.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from simulator.kernel import (
    gangs,
    jit,
    peer_rules,
    references,
    rows,
    rules,
    slowdowns,
    standalone_pods,
    tree,
    uneven_gangs,
)

type Ints = NDArray[np.int64]
type Floats = NDArray[np.float64]

ARRIVED, HEAP, STARTS, FREE, WAITING, DONE, HANDLED, VERSION, USED, BEGUN, PLACE, WAKES, PAUSE = range(13)
"""Indexes into ``Run.totals``.

`BEGUN` counts jobs that have started and whose ends are not in the heap yet; they stand behind it in ``Run.heap_job``.
`PLACE` is
that of the first of them, once `advance` has returned for want of its slowdown. `WAKES` counts the entries of the heap
that are no ends. Unless `PAUSE` is 0, the replay stops as at its end once so many jobs have arrived.
"""

NOW, NEXT_SAMPLE, INTERVAL = range(3)
"""Indexes into ``Run.time``."""

PENDING, RUNNING, FINISHED, REJECTED = 1, 2, 3, 4
"""Twins of ``outcomes.State``."""

NOBODY = -1

NO_ROOM = -1
"""Returned instead of a bandwidth when a job does not fit."""

ARRIVAL, END, WAKE, NOTHING = range(4)
"""The kinds of events."""

LAST = 1 << 62
"""Order in the heap that comes after all ends of the same moment."""


class Classes(NamedTuple):
    """Job requests, by class: row of the pod request, row in `Gangs` (-1 for standalone pods), pods, whole GPUs needed.

    `never` marks classes that not even the empty fleet holds. `last` is the row of the request of the last pod.
    """

    pod: Ints
    gang: Ints
    size: Ints
    whole: Ints
    never: NDArray[np.bool_]
    last: Ints = tree.NOTHING


class Jobs(NamedTuple):
    """Jobs in order of submission: their requests and outcomes.

    `urgency` numbers the priorities, 0 the highest. The pods of job j have the slots from ``slot[j]`` on.
    """

    submit: Floats
    duration: Floats
    kind: Ints
    urgency: Ints
    slot: Ints
    state: NDArray[np.int8]
    start: Floats
    end: Floats
    nodes: Ints
    level: Ints
    bandwidth: Ints


class Run(NamedTuple):
    """The mutable state of a replay: the queue, the heap of job ends, the slots of running pods, and totals.

    `head`, `tail` (class by urgency) and `next` (by job) are the queue; `blocked` marks refused classes. `heap_time`,
    `heap_order` and `heap_job` are a binary heap by (time, start number), with `NOBODY` for a wake-up. `slot_row` and
    `slot_mask` say what a running pod holds: row of the node, and GPU mask or the index of the shared GPU.
    """

    head: Ints
    tail: Ints
    next: Ints
    blocked: NDArray[np.bool_]
    heap_time: Floats
    heap_order: Ints
    heap_job: Ints
    slot_row: NDArray[np.int32]
    slot_mask: NDArray[np.int32]
    untouched: Ints
    prices: Ints
    totals: Ints
    time: Floats
    samples: Floats
    sampled: Ints


def new_run(jobs: Jobs, classes: Classes, urgencies: int, samples: int, wakes: int = 0) -> Run:
    """Allocate a run that has not begun, and in which at most `wakes` wake-ups are pending."""
    total, kinds = len(jobs.submit), len(classes.pod)
    pods = int(classes.size[jobs.kind].sum()) if total else 0
    return Run(
        head=np.full((kinds, urgencies), NOBODY, dtype=np.int64),
        tail=np.full((kinds, urgencies), NOBODY, dtype=np.int64),
        next=np.full(total, NOBODY, dtype=np.int64),
        blocked=np.zeros(kinds, dtype=np.bool_),
        heap_time=np.zeros(total + wakes + 1),
        heap_order=np.zeros(total + wakes + 1, dtype=np.int64),
        heap_job=np.zeros(total + wakes + 1, dtype=np.int64),
        slot_row=np.zeros(pods + 1, dtype=np.int32),
        slot_mask=np.zeros(pods + 1, dtype=np.int32),
        untouched=np.zeros(33, dtype=np.int64),
        prices=np.zeros(33, dtype=np.int64),
        totals=np.zeros(13, dtype=np.int64),
        time=np.zeros(3),
        samples=np.zeros((samples, 4)),
        sampled=np.zeros(1, dtype=np.int64),
    )


@jit.outer
def begin(run, nodes, rule, scored):  # type: ignore[no-untyped-def]
    """Read the fleet: at first, and whenever the rule has changed."""
    rows.start(references.to(scored), references.to(nodes), references.to(rule))
    scored.seen[:] = -1
    run.totals[FREE] = 0
    run.untouched[:] = 0
    for n in range(len(nodes.cpu)):
        for g in range(nodes.gpus[n]):
            run.totals[FREE] += nodes.gpu[n, g]
        if scored.opens[n]:
            run.untouched[nodes.gpus[n]] += nodes.gpus[n] * rules.FULL


@jit.outer
def advance(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, ganged, strict, steps, slowed=None):  # type: ignore[no-untyped-def]
    """Handle at most `steps` arrivals and ends; return whether there is more to come.

    It returns early where `slowed`, a table of `slowdowns`, lacks the place of a job that has begun.
    """
    run, jobs, classes = references.to(run), references.to(jobs), references.to(classes)
    nodes, pods, rule, scored = references.to(nodes), references.to(pods), references.to(rule), references.to(scored)
    fabric, counts, ganged = references.to(fabric), references.to(counts), references.to(ganged)
    for _ in range(steps):
        if not schedule_ends(run, jobs, nodes, fabric, slowed):
            return True
        happens, job = happening(run, jobs, classes, nodes, pods, rule, scored, fabric, counts)
        if happens == NOTHING:
            return False
        if happens == END:
            for c in range(len(run.blocked)):
                if run.blocked[c] and classes.whole[c] <= counts.free_in[0]:
                    run.blocked[c] = False
        elif jobs.state[job] == PENDING:
            _enqueue(run, jobs, job)
        _serve(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, ganged, strict)
        sample_if_due(run, nodes, rule)
    return True


@jit.hot
def happening(run, jobs, classes, nodes, pods, rule, scored, fabric, counts):  # type: ignore[no-untyped-def]
    """Advance the clock to the next event, and return its kind and its job.

    An arriving job becomes pending or rejected. A finished job frees its resources.
    """
    arrived = run.totals[ARRIVED]
    arrives = arrived < len(jobs.submit)
    if (not arrives and run.totals[HEAP] == run.totals[WAKES]) or 0 < run.totals[PAUSE] == arrived:
        return NOTHING, NOBODY
    if arrives and run.totals[HEAP]:
        submit = jobs.submit[arrived]
        arrives = submit < run.heap_time[0] or (submit == run.heap_time[0] and run.heap_job[0] == NOBODY)
    coming = jobs.submit[arrived] if arrives else run.heap_time[0]
    taken = run.samples[max(0, run.sampled[0] - 1), 0]
    if run.sampled[0] and coming >= run.time[NEXT_SAMPLE] and taken < run.time[NOW] < coming:
        _sample(run, nodes, rule)  # sample the state that lasts until this event, as the engine does
    run.time[NOW] = max(run.time[NOW], coming)
    run.totals[HANDLED] += 1
    if arrives:
        run.totals[ARRIVED] += 1
        never = classes.never[jobs.kind[arrived]]
        jobs.state[arrived] = REJECTED if never else PENDING
        run.totals[DONE if never else WAITING] += 1
        return ARRIVAL, arrived
    job = _pop(run)
    if job == NOBODY:
        run.totals[WAKES] -= 1
        return WAKE, job
    jobs.state[job] = FINISHED
    jobs.end[job] = run.time[NOW]
    run.totals[DONE] += 1
    hold(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, job, False)
    return END, job


@jit.inner
def wake_at(run, time):  # type: ignore[no-untyped-def]
    """Schedule a wake-up after all other events at that time. The ends of all started jobs must be in the heap."""
    run.totals[WAKES] += 1
    _push(run, time, LAST, NOBODY)


@jit.hot
def sample_if_due(run, nodes, rule):  # type: ignore[no-untyped-def]
    """Add a sample to the time series if the sampling interval has passed."""
    if run.time[NOW] >= run.time[NEXT_SAMPLE]:
        run.time[NEXT_SAMPLE] = run.time[NOW] + run.time[INTERVAL]
        _sample(run, nodes, rule)


@jit.hot
def schedule_ends(run, jobs, nodes, fabric, slowed):  # type: ignore[no-untyped-def]
    """Put the ends of the jobs that have begun into the heap; return whether all of them are known."""
    while run.totals[BEGUN]:
        job = run.heap_job[run.totals[HEAP]]
        factor = 1.0
        if slowed is not None:
            links = 2 * jobs.bandwidth[job] + _is_networked(run, jobs, nodes, fabric, job)
            first = jobs.level[job] * len(slowed.link_rank)
            dearest = _least(run, jobs, slowed.cost_rank[first : first + len(slowed.link_rank)], job)
            place = links * (len(slowed.cost_rank) + 1) + dearest
            place = place * (len(slowed.link_rank) + 1) + _least(run, jobs, slowed.link_rank, job)
            run.totals[PLACE] = place * slowdowns.SPEEDS + _least(run, jobs, slowed.speed_rank, job)
            factor = slowdowns.factor_of(slowed, job, run.totals[PLACE])
        if factor == slowdowns.UNKNOWN:
            return False
        run.totals[BEGUN] -= 1
        run.totals[STARTS] += 1
        _push(run, jobs.start[job] + jobs.duration[job] * factor, run.totals[STARTS], job)
    return True


@jit.hot
def _is_networked(run, jobs, nodes, fabric, job):  # type: ignore[no-untyped-def]
    """Return whether a job has several nodes that no NVLink fabric spans."""
    first = fabric.fabric[nodes.order[run.slot_row[jobs.slot[job]]]]
    for i in range(1, jobs.nodes[job]):
        if first < 0 or fabric.fabric[nodes.order[run.slot_row[jobs.slot[job] + i]]] != first:
            return True
    return False


@jit.hot
def _least(run, jobs, rank, job):  # type: ignore[no-untyped-def]
    """Return the least rank among the nodes of a job, or 0 if the nodes have none."""
    if len(rank) == 0:
        return 0
    least = LAST
    for slot in range(jobs.slot[job], jobs.slot[job] + jobs.nodes[job]):
        least = min(least, rank[run.slot_row[slot]])
    return least


@jit.inner
def _enqueue(run, jobs, job):  # type: ignore[no-untyped-def]
    """Put a job behind those of its class and urgency."""
    c, q = jobs.kind[job], jobs.urgency[job]
    if run.head[c, q] == NOBODY:
        run.head[c, q] = job
    else:
        run.next[run.tail[c, q]] = job
    run.tail[c, q] = job


@jit.hot
def _serve(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, ganged, strict):  # type: ignore[no-untyped-def]
    """Start whatever may start, in the order of urgency and submission."""
    while run.totals[WAITING]:
        c, q = _first(run, jobs, strict)
        if c < 0 or run.blocked[c]:
            return
        job = run.head[c, q]
        speed = find(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, ganged, job)
        if speed != NO_ROOM:
            start(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, job, speed)
            run.head[c, q] = run.next[job]
        else:
            run.blocked[c] = True
            if strict:
                return


@jit.inner
def _first(run, jobs, strict):  # type: ignore[no-untyped-def]
    """Return class and urgency of the first waiting job; blocked classes are passed over unless the order is strict."""
    best = NOBODY
    urgency = NOBODY
    for c in range(len(run.blocked)):
        if run.blocked[c] and not strict:
            continue
        for q in range(run.head.shape[1]):
            job = run.head[c, q]
            if job != NOBODY:
                if best < 0 or q < urgency or (q == urgency and job < run.head[best, urgency]):
                    best = c
                    urgency = q
                break
    return best, urgency


@jit.hot
def find(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, ganged, job):  # type: ignore[no-untyped-def]
    """Write a placement into a job's slots without allocating it, and return its bandwidth or `NO_ROOM`."""
    c, slot = jobs.kind[job], jobs.slot[job]
    p = classes.pod[c]
    gang = classes.gang[c]
    if gang >= 0:
        last = ganged.last[gang]
        for turn in range(1 + (last >= 0)):
            gangs.refresh(ganged, fabric, nodes, pods, scored, last if turn else gang)
        if last >= 0:
            placed, speed = uneven_gangs.place(run, ganged, fabric, counts, nodes, pods, gang, slot)
        elif fabric.rule == tree.OPPORTUNITY:
            placed, speed = gangs.choose(ganged, fabric, counts, nodes, pods, gang, np.int64(0))
        else:
            placed = peer_rules.choose(ganged, fabric, gang)
            speed = gangs.bandwidth(ganged, fabric, nodes, pods, gang, ganged.chosen, gangs.NO_NODE) if placed else 0
        for i in range(placed if last < 0 else 0):
            run.slot_row[slot + i] = fabric.row[ganged.chosen[i]]
            run.slot_mask[slot + i] = gangs.mask_of(fabric, nodes, pods, p, ganged.chosen[i], pods.gpus[p])
        if not placed:
            return NO_ROOM
        for i in range(classes.size[c] if len(nodes.unknown) else 0):
            if nodes.unknown[run.slot_row[slot + i]]:
                return 0
        return speed
    row = _lone(run, nodes, pods, rule, scored, p)
    if row < 0:
        return NO_ROOM
    row = standalone_pods.improve(scored, nodes, pods, rule, fabric, counts, run.prices, p, row)
    node = nodes.order[row]
    run.slot_row[slot] = row
    if pods.kind[p] != rules.WHOLE:
        run.slot_mask[slot] = scored.gpu[p, row]
        return 0
    run.slot_mask[slot] = gangs.mask_of(fabric, nodes, pods, p, node, pods.gpus[p])
    if pods.gpus[p] < 2 or rules.has_unknown_links(nodes, row):
        return 0
    return fabric.ring[fabric.start[fabric.shape[node]] + run.slot_mask[slot]]


@jit.hot
def start(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, job, speed):  # type: ignore[no-untyped-def]
    """Start a pending job on the placement that was found for it."""
    size, slot = classes.size[jobs.kind[job]], jobs.slot[job]
    hold(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, job, True)
    jobs.nodes[job] = size
    jobs.bandwidth[job] = speed
    first, last = nodes.order[run.slot_row[slot]], nodes.order[run.slot_row[slot + size - 1]]
    before_last = nodes.order[
        run.slot_row[max(slot, slot + size - 2)]
    ]  # nodes ascend, but for that of a smaller last pod
    jobs.level[job] = gangs.common_level(fabric, min(first, last), max(before_last, last))
    jobs.state[job] = RUNNING
    jobs.start[job] = run.time[NOW]
    run.totals[WAITING] -= 1
    run.heap_job[run.totals[HEAP] + run.totals[BEGUN]] = job
    run.totals[BEGUN] += 1


@jit.hot
def _lone(run, nodes, pods, rule, scored, p):  # type: ignore[no-untyped-def]
    """Return the row of the best node for a standalone pod, or -1 if it fits nowhere."""
    rows.refresh(scored, nodes, pods, rule, p)
    if rule.number == rules.RANDOM:
        return rows.draw(scored, nodes, pods, rule, p, run.totals[VERSION])
    rows.opening_prices(rule, run.totals[FREE], run.untouched, run.prices)
    return rows.choose(scored, nodes, pods, rule, p, run.prices, run.untouched)


@jit.hot
def hold(run, jobs, classes, nodes, pods, rule, scored, fabric, counts, job, takes):  # type: ignore[no-untyped-def]
    """Allocate or free the resources in a job's slots."""
    c = jobs.kind[job]
    stop = jobs.slot[job] + classes.size[c]
    for slot in range(jobs.slot[job], stop):
        row, gpu_mask = run.slot_row[slot], run.slot_mask[slot]
        p = classes.last[c] if slot == stop - 1 and c < len(classes.last) else classes.pod[c]
        _change(run, nodes, pods, rule, scored, fabric, counts, row, p, gpu_mask, -1 if takes else 1)


@jit.inner
def _change(run, nodes, pods, rule, scored, fabric, counts, row, p, gpu_mask, sign):  # type: ignore[no-untyped-def]
    """Add or subtract one pod and bring every total up to date."""
    nodes.cpu[row] += sign * pods.cpu[p]
    nodes.memory[row] += sign * pods.memory[p]
    nodes.pods[row] += sign
    run.totals[VERSION] += 1
    size = nodes.gpus[row]
    if pods.kind[p] == rules.SHARE:
        nodes.gpu[row, gpu_mask] += sign * pods.milli[p]
        nodes.tags[row, 0] -= sign
    elif pods.kind[p] == rules.WHOLE:
        for g in range(size):
            if (gpu_mask >> g) & 1:
                nodes.gpu[row, g] += sign * rules.FULL
        nodes.tags[row, pods.gpus[p]] -= sign
    need = pods.milli[p] * pods.gpus[p]
    run.totals[FREE] += sign * need
    run.totals[USED] -= sign * need
    opened = scored.opens[row]
    rows.changed(scored, nodes, rule, row)
    run.untouched[size] += (np.int64(scored.opens[row]) - np.int64(opened)) * size * rules.FULL
    free = 0
    for g in range(size):
        free += nodes.gpu[row, g] == rules.FULL
    tree.recount(fabric, counts, size, nodes.order[row], free)


@jit.inner
def _sample(run, nodes, rule):  # type: ignore[no-untyped-def]
    """Note time, GPU milli in use, waiting jobs and fragmentation."""
    i = run.sampled[0]
    if i == len(run.samples):
        return
    fragments = 0
    for n in range(len(nodes.cpu)):
        fragments += rows.measure(nodes, rule.measured, n)
    run.samples[i, 0] = run.time[NOW]
    run.samples[i, 1] = run.totals[USED]
    run.samples[i, 2] = run.totals[WAITING]
    run.samples[i, 3] = fragments
    run.sampled[0] += 1


@jit.inner
def _less(run, a, b):  # type: ignore[no-untyped-def]
    if run.heap_time[a] != run.heap_time[b]:
        return run.heap_time[a] < run.heap_time[b]
    return run.heap_order[a] < run.heap_order[b]


@jit.inner
def _swap(run, a, b):  # type: ignore[no-untyped-def]
    run.heap_time[a], run.heap_time[b] = run.heap_time[b], run.heap_time[a]
    run.heap_order[a], run.heap_order[b] = run.heap_order[b], run.heap_order[a]
    run.heap_job[a], run.heap_job[b] = run.heap_job[b], run.heap_job[a]


@jit.inner
def _push(run, time, order, job):  # type: ignore[no-untyped-def]
    """Add an end to the heap."""
    i = run.totals[HEAP]
    run.totals[HEAP] += 1
    run.heap_time[i] = time
    run.heap_order[i] = order
    run.heap_job[i] = job
    while i > 0 and _less(run, i, (i - 1) // 2):
        _swap(run, i, (i - 1) // 2)
        i = (i - 1) // 2


@jit.inner
def _pop(run):  # type: ignore[no-untyped-def]
    """Take the earliest end off the heap and return its job."""
    job = run.heap_job[0]
    run.totals[HEAP] -= 1
    last = run.totals[HEAP]
    _swap(run, 0, last)
    i = 0
    while True:
        child = 2 * i + 1
        if child >= last:
            return job
        if child + 1 < last and _less(run, child + 1, child):
            child += 1
        if not _less(run, child, i):
            return job
        _swap(run, child, i)
        i = child
