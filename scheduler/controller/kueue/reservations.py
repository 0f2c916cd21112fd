"""Connects the admission check to the control loop, which reserves devices for a Workload as a gang without pods."""

import asyncio
import functools
import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Protocol

from scheduler.controller.kueue import check_controller, requeues, waiting_workloads, workload_gang
from scheduler.controller.lifecycle import patience, tracked_gangs
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.messages import reservation_answer, step_messages
from scheduler.core.model import gangs, node_constraints
from scheduler.inputs.claims import needs
from scheduler.inputs.cluster import caches, fleet, informer_gaps, informer_store
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators

NOT_YET_S = patience.BEHIND_S
"""How long to wait for an object that a Workload needs to reach the cache, and also the Retry delay after that.

The Retry makes Kueue take back the quota.
"""

LOOK_S = 0.1
"""The polling interval while waiting for an object that a Workload needs."""

OF_KUEUE = frozenset(kind.name for kind in caches.KUEUE_KINDS)

GROUNDS = frozenset(
    {"runtimeclasses", "limitranges", "templates", "classes", "volumeclaims", "volumes", "storageclasses"}
)
"""The non-Kueue kinds that affect what a Workload's pods will request."""

RENEW_S = 0.5
"""The debounce delay for changes to `GROUNDS` objects. It also gives the control loop time to load new node labels."""


class Planner(Protocol):
    """The part of `ControlLoop` that the admission check uses. The members are documented there."""

    view: gang_views.GangView
    tracked: dict[str, tracked_gangs.TrackedGang]

    @property
    def compiled(self) -> fleet.Compiled: ...

    def reserve(self, workload: observed_gangs.ObservedGang, reserver: str) -> None: ...

    def runs_for(self, key: str, reserver: str) -> None: ...

    def queued_at(self, key: str) -> float: ...

    def keep_position(self, key: str, since_s: float) -> None: ...

    def cancel(self, reserver: str) -> None: ...


@dataclass(slots=True, eq=False)
class Reservations:
    """The admission check's planner. It converts Workloads to gangs and has the control loop reserve devices for them.

    Attributes
    ----------
    make_check : callable
        Creates `check`, the controller that sends this planner its requests and gets the answers.
    _asked : dict of UID to Gang
        The gang that was last submitted to the control loop for each Workload.
    _blocked_at : float
        When a blocked Workload was last deleted or deactivated. Kueue then stays blocked, and marks no other.
    """

    cache: caches.ClusterCache
    loop: Planner | None = None
    make_check: Callable[[check_controller.Planner], check_controller.Controller] = field(kw_only=True)
    check: check_controller.Controller = field(init=False)
    _requeues: requeues.Requeues | None = field(default=None, init=False)
    _looks: dict[str, asyncio.TimerHandle] = field(default_factory=dict)
    _asked: dict[str, gangs.Gang | None] = field(default_factory=dict)
    _renewal: asyncio.TimerHandle | None = None
    _blocked_at: float = -math.inf

    def __post_init__(self) -> None:
        self.check = self.make_check(self)

    @property
    def requeuer(self) -> requeues.Requeues:
        """The part that sends Muster's evictions through Kueue."""
        assert self.loop is not None
        if self._requeues is None:
            self._requeues = requeues.Requeues(self.loop.view, self.loop.tracked, self.check, self._others_lack_quota)
        return self._requeues

    def start(self) -> None:
        """Feed all cached Kueue objects to the check controller, and then subscribe it to further changes.

        Workloads that a previous leader marked Ready go first, so that they get their devices back. Otherwise the
        order of the queue holds.
        """
        for change in self.cache.present(kueue.CHECKS, kueue.FLAVORS):
            self.check.changed(change)
        present = self.cache.present(kueue.WORKLOADS)
        for change in sorted(present, key=lambda change: self._turn(change.after)):
            self.check.changed(change)
        for pod in self.cache.store["pods"].values() if present else ():
            self.requeuer.requeue_after_pod_eviction(pod)
        self.cache.listen(self._changed)

    def _turn(self, workload: kueue.Workload) -> tuple[bool, int, float]:
        assert self.loop is not None
        queued_at = self.loop.queued_at(workload_gang.key(workload, self.loop.view))
        return (
            not workload_gang.is_promised(workload, self.cache),
            -workload.priority,
            min(queued_at, workload.requeued_since_s),
        )

    def reserve(self, workload: kueue.Workload) -> None:
        """Start reserving devices for a Workload. The check controller gets exactly one answer.

        Rejected deactivates a Workload permanently, so it is only used for self-contradictory specs. Anything else
        might fit future nodes or DeviceClasses.
        """
        self.requeuer.cancel_reservation_expiry(workload.uid)
        self._look(workload, asyncio.get_running_loop().time() + NOT_YET_S)

    def answer(self, uid: str, answer: reservation_answer.Answer) -> None:
        """Pass the control loop's answer on, but keep the check of a requeued Workload Pending until its old pods end."""
        workload = self.check.workloads.workloads.get(uid)
        is_requeued = workload is not None and workload.requeued_since_s < math.inf and not workload.admitted
        starts = isinstance(answer, reservation_answer.Start)
        if workload and is_requeued and starts and self.requeuer.has_terminating_evicted_pods(workload):
            answer = reservation_answer.Queued(reservation_answer.OLD_PODS, soon=True)
        self.check.answer(uid, answer)

    def may_wait(self, uid: str, needs_nodes: bool) -> bool:
        """Return whether to admit a job with pods that does not fit. `needs_nodes`: it would not on empty nodes either."""
        workload = self.check.workloads.workloads.get(uid)
        return workload is not None and waiting_workloads.may_wait_as_pods(self._setting(workload), not needs_nodes)

    def course(self, uid: str, shortage: waiting_workloads.Shortage) -> waiting_workloads.Course:
        """Return what becomes of a Workload whose gang has no pods yet, and lacks capacity."""
        if (workload := self.check.workloads.workloads.get(uid)) is None:
            return waiting_workloads.Course.REFUSE
        return waiting_workloads.course(workload, self._setting(workload), shortage, self.check.clock())

    def _setting(self, workload: kueue.Workload) -> waiting_workloads.Setting:
        stored = self.cache.store[kueue.FLAVORS]
        flavors = [
            stored[key] for podset in workload.podsets for name in podset.flavors if (key := ("", name)) in stored
        ]
        return replace(
            self.check.workloads.setting(workload),
            by_topology=any(flavor.topology for flavor in flavors),
            has_autoscaler=bool(self.cache.admission.autoscaler),
            is_pool_empty=functools.partial(self._is_pool_empty, flavors),
            others_lack_quota=self._others_lack_quota,
            blocks_admission=functools.partial(self._blocks_admission, workload),
        )

    def _is_pool_empty(self, flavors: list[kueue.Flavor]) -> bool:
        assert self.loop is not None
        stored = self.cache.store["nodes"]
        planned = (
            stored.get(("", node.name)) for node in self.loop.compiled.topology.nodes if node.gpus or node.accelerators
        )
        labels = [set(node.labels) for node in planned if node is not None]
        return not labels or any(not any(flavor.labels.items() <= each for each in labels) for flavor in flavors)

    def _others_lack_quota(self) -> bool:
        workloads = self.check.workloads.workloads.values()
        return any(each.refusal and each.active and "Finished" not in each.true for each in workloads)

    def _blocks_admission(self, workload: kueue.Workload) -> bool:
        if waiting_workloads.has_had_quota_since(workload, self._blocked_at, self.check.clock()):
            return True
        return any(each.is_blocked and each.active for each in self.check.workloads.workloads.values())

    def _look(self, workload: kueue.Workload, until: float) -> None:
        """Convert a Workload to a gang and request its reservation, or answer the check directly if that is not possible.

        If a required object is not cached yet, poll for it up to the event loop time `until`.
        """
        assert self.loop is not None
        self._looks.pop(workload.uid, None)
        self._asked.pop(workload.uid, None)
        runs = workload_gang.runs(workload, self.loop.view)
        self.check.workloads.pods_run(workload.uid, runs)
        if runs and workload.admitted:  # its pod counts are from the start, and pods may have succeeded since
            self._cancel_prebuilt(workload)
            self.check.answer(workload.uid, reservation_answer.Start("", "", "its pods are running"))
            self.loop.runs_for(workload_gang.key(workload, self.loop.view), workload.uid)
            return
        if workload_gang.has_started(workload, self.loop.view):
            self.check.answer(
                workload.uid, reservation_answer.Start("", "", reservation_answer.UNCHECKED, provisional=True)
            )
            return
        try:
            if cause := informer_gaps.find_missing_kind_for_workload(self.cache.store, workload):
                raise gang_specs.NotYet(step_messages.text(cause))
            gang = workload_gang.of(workload, self.loop.view, self.loop.compiled)
            if cause := self.loop.view.suspension(gang.identity):
                raise gang_specs.NotYet(step_messages.text(cause))
        except gang_specs.NotYet as missing:
            self._wait(workload, until, reservation_answer.Wait(f"waiting for {missing}", NOT_YET_S))
            return
        except needs.RequestError as problem:
            self._wait(workload, until if problem.passing else 0.0, self._without_devices(workload, problem))
            return
        except workload_gang.NoGang as note:
            self._cancel_prebuilt(workload)
            self.check.answer(workload.uid, reservation_answer.Start("", "", str(note)))
            return
        except workload_gang.Outdated as problem:
            self.check.answer(workload.uid, reservation_answer.Wait(str(problem)))
            return
        except ValueError as problem:
            self.check.answer(workload.uid, reservation_answer.Reject(str(problem)))
            return
        running = asyncio.get_running_loop()
        if gang.gang is not None and self._awaits_labels(gang.gang, workload) and running.time() < until:
            self.cache.pending.wake.set()
            self._looks[workload.uid] = running.call_later(LOOK_S, self._look, workload, until)
            return
        self._asked[workload.uid] = gang.gang
        if workload.requeued_since_s < math.inf:
            self.loop.keep_position(gang.identity.key, workload.requeued_since_s)
        self.loop.reserve(gang, workload.uid)

    def _without_devices(self, workload: kueue.Workload, problem: needs.RequestError) -> reservation_answer.Answer:
        """Return the answer for a Workload whose device requests can't be planned. A pool at zero publishes no devices."""
        assert self.loop is not None
        course = self.course(workload.uid, waiting_workloads.Shortage()) if problem.passing else None
        if course is waiting_workloads.Course.QUEUE:
            return reservation_answer.Queued(reservation_answer.PENDING.format(why=problem))
        if course is not waiting_workloads.Course.ADMIT:
            return reservation_answer.Wait(str(problem))
        name, podsets = workload_gang.annotated(workload, self.loop.view)
        message = reservation_answer.QUEUED.format(why=problem)
        return reservation_answer.Start("", "", message, shared_name=name, podsets=podsets)

    def _awaits_labels(self, gang: gangs.Gang, workload: kueue.Workload) -> bool:
        """Start tracking the node labels that a gang uses, and return whether its topology spread must wait for them.

        A Workload whose check is already Ready never waits, because other gangs would take its devices.
        """
        labels = tuple(node_constraints.Requirement(rule.label, "Exists") for rule in gang.label_rules)
        for nodes in (node_constraints.NodeConstraints(labels), *(role.request.nodes for role in gang.roles)):
            self.cache.look_for(nodes)
        counts = labels or gang.balances or any(podset.template.spreads_of_others for podset in workload.podsets)
        return bool(counts) and self.cache.pending.fleet_changed and not workload_gang.is_promised(workload, self.cache)

    def _cancel_prebuilt(self, workload: kueue.Workload) -> None:
        """Cancel a reservation that was made for a prebuilt Workload before it had a job, because no pod would use it."""
        assert self.loop is not None
        if (
            operators.registry()
            .gangs[identities.PREBUILT]
            .gang_identity_of_owner(workload.namespace, workload.name)
            .key
            in self.loop.tracked
        ):
            self.loop.cancel(workload.uid)

    def _wait(self, workload: kueue.Workload, until: float, answer: reservation_answer.Answer) -> None:
        """Schedule another planning attempt shortly, or give `answer` to the check once the deadline `until` has passed."""
        running = asyncio.get_running_loop()
        if running.time() < until:
            self._looks[workload.uid] = running.call_later(LOOK_S, self._look, workload, until)
        else:
            self.check.answer(workload.uid, answer)

    def cancel(self, uid: str) -> None:
        """Stop planning a Workload, and free the devices reserved for its pods that do not exist yet."""
        assert self.loop is not None
        if uid in self.requeuer.reservation_timers:
            return
        if uid in self._looks:
            self._looks.pop(uid).cancel()
        self._asked.pop(uid, None)
        self.loop.cancel(uid)

    def _changed(self, change: informer_store.Change) -> None:
        if change.kind == kueue.WORKLOADS and _was_blocked_and_left(change.before, change.after):
            self._blocked_at = self.check.clock()
        if change.kind == "pods" and (pod := change.after or change.before).evicted:
            self.requeuer.requeue_after_pod_eviction(pod)
        elif change.kind in OF_KUEUE:
            self.check.changed(change)
        elif change.kind in GROUNDS and self._asked and self._renewal is None:
            self._renewal = asyncio.get_running_loop().call_later(RENEW_S, self._renew)

    def _renew(self) -> None:
        self._renewal = None
        self.check.renew(self._asks_otherwise)

    def _asks_otherwise(self, workload: kueue.Workload) -> bool:
        """Return whether a Workload now converts to a different gang than the one for which devices were reserved."""
        assert self.loop is not None
        if workload.uid not in self._asked:
            return False
        try:
            return workload_gang.of(workload, self.loop.view, self.loop.compiled).gang != self._asked[workload.uid]
        except ValueError:
            return True


def _was_blocked_and_left(before: kueue.Workload | None, after: kueue.Workload | None) -> bool:
    return before is not None and before.is_blocked and before.active and (after is None or not after.active)
