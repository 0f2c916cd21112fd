"""Carries out decisions in background tasks: it writes plans, ungates pods, and answers Kueue.

Nothing here decides. Each method returns at once, and the control loop collects the results of writes with `take_done`.
"""

import asyncio
import contextlib
import functools
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace

import aiohttp

from scheduler.common.apiserver import errors
from scheduler.controller.kueue import waiting_workloads
from scheduler.controller.lifecycle import patience, tracked_gangs
from scheduler.controller.lifecycle.views.planning import occupied_devices, plan_members
from scheduler.controller.messages import (
    binding_messages,
    event_messages,
    gang_messages,
    reservation_answer,
)
from scheduler.controller.writer import (
    background_writes,
    devices_free,
    dry_runs,
    event_recorder,
    evictors,
    fenced_client,
    gang_evictions,
    gang_reports,
    kubernetes_events,
    leader_listeners,
    plan_writer,
    pod_binder,
    pod_notices,
)
from scheduler.controller.writer.pod_reports import PodReports
from scheduler.core.model import names, node_constraints
from scheduler.inputs.cluster import caches, plan_indexes, rival_pods
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, plans

type Overdue = Callable[[Sequence[pods.Pod]], str]
"""Describes which of the given pods are stuck terminating, and the remedy."""


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of allocating a gang's claims and ungating its pods.

    Attributes
    ----------
    problem : str
        The error message, or "" for success.
    stands : Plan or None
        The plan that applies after a failure, such as the previous plan of a gang that already had running pods.
    ungate_refused : bool
        See `plan_writer.StartFailed`.
    avoid : frozenset of UID
        The pods whose planned nodes the next plan should avoid.
    """

    key: str
    written: plans.Plan
    problem: str = ""
    stands: plans.Plan | None = None
    ungate_refused: bool = False
    avoid: frozenset[str] = frozenset()


@dataclass(eq=False)
class Executor:
    """Allocates claims and ungates pods in background tasks, as the leader has planned.

    Reports and evictions are left to `reports`, `pod_reports` and `evictions`.

    Parameters
    ----------
    answer : callable
        Sends the result of a reservation to Kueue's admission check, by UID of the Workload.
    came : callable
        Notifies the admission check that a Workload's pods exist.
    reword : callable
        Changes the message of an admission check that stays Ready.
    displaced : callable
        Notifies the admission check that a Workload's gang was preempted before its pods started.
    deadline : callable
        Returns the Unix time at which a Workload's reservation expires, or None if it has none.
    may_wait : callable
        Returns whether a job with pods that does not fit is admitted, given whether it needs new nodes.
    course : callable
        Returns what becomes of a Workload whose gang has no pods yet, and does not fit.
    tracked : mapping of gang key to TrackedGang
        The control loop's gangs.

    Attributes
    ----------
    unbegun : dict of Task to Plan or None
        Write tasks that still wait for their devices, each with the plan that applies in the meantime.
    late : set of str
        Gangs that have waited unusually long for other pods to free their devices.
    abandoned : set of str
        UIDs of gated pods whose claims are being deallocated because their former gang has ended.
    kept_until : dict of gang key to float
        The Unix time at which each unused Kueue reservation expires.
    failed_nodes : dict of UID to Counter of node
        For each pod that Muster binds without a plan, how often a node has failed it, for example to get a volume.
    """

    cache: caches.ClusterCache
    writer: plan_writer.PlanWriter
    recorder: event_recorder.EventRecorder
    evictor: evictors.Evictor
    answer: Callable[[str, reservation_answer.Answer], None]
    came: Callable[[str], None] = lambda _: None
    may_wait: Callable[[str, bool], bool] = field(default=lambda *_: False, kw_only=True)
    observer: leader_listeners.Observer = field(default_factory=leader_listeners.Observer)
    _: KW_ONLY
    plan_index: plan_indexes.PlanIndex
    unbegun: dict[object, plans.Plan | None] = field(default_factory=dict)
    late: set[str] = field(default_factory=set)
    _done: list[WriteResult] = field(default_factory=list)
    reword: Callable[[str, str], None] = field(default=lambda _uid, _message: None)
    displaced: Callable[[str], None] = field(default=lambda _: None)
    deadline: Callable[[str], float | None] = field(default=lambda _: None)
    course: Callable[[str, waiting_workloads.Shortage], waiting_workloads.Course] = field(
        default=lambda *_: waiting_workloads.Course.REFUSE
    )
    tracked: Mapping[str, tracked_gangs.TrackedGang] = field(default_factory=dict)
    tasks: background_writes.BackgroundWrites = field(default_factory=background_writes.BackgroundWrites, init=False)
    reports: gang_reports.GangReports = field(init=False)
    pod_reports: PodReports = field(init=False)
    notices: pod_notices.PodNotices = field(init=False)
    evictions: gang_evictions.GangEvictions = field(init=False)
    abandoned: set[str] = field(default_factory=set, init=False)
    kept_until: dict[str, float] = field(default_factory=dict, init=False)
    failed_nodes: dict[str, Counter[str]] = field(default_factory=dict, init=False)
    _terms: dict[str, str] = field(default_factory=dict, init=False)
    _still_gated: set[str] = field(default_factory=set, init=False)
    _defect: BaseException | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        self.reports = gang_reports.GangReports(
            self.cache, self.writer, self.recorder, tasks=self.tasks, tracked=self.tracked
        )
        self.pod_reports = PodReports(self.cache, self.writer, self.recorder, self.tasks)
        self.notices = pod_notices.PodNotices(self.cache, self.writer, self.tasks)
        self.evictions = gang_evictions.GangEvictions(self.cache, self.evictor, self.reports, self.tasks)

    async def close(self) -> None:
        """Cancel all pending writes. The next leader completes or rolls back what is unfinished."""
        self.reports.close()
        await self.tasks.close()

    # Plans.

    def remember(self, plan: plans.Plan, key: str) -> None:
        """Index the pods and claims of a plan as belonging to the gang `key`."""
        self.plan_index.add(plan, key)

    def forget(self, plan: plans.Plan) -> None:
        """Remove a plan's pods and claims from the index, so that they count as usage outside Muster's plans."""
        self.plan_index.remove(plan)

    def write(
        self,
        gang: tracked_gangs.TrackedGang,
        new: plans.Plan,
        before: plans.Plan | None,
        overdue: Overdue = lambda _: "",
    ) -> None:
        """Start a task that writes the plan `new` once no other claim holds its devices."""
        self.arrived(gang)
        self.observer.writing(gang, new)
        task = asyncio.create_task(self._write(gang, new, before, overdue), name=f"write {gang.key}")
        self.unbegun[task] = before
        task.add_done_callback(lambda task: self.unbegun.pop(task, None))
        self._write_by(gang, task)

    def dry_run(self, gang: tracked_gangs.TrackedGang, nodes: Sequence[str]) -> None:
        """Try the start of all roles of a gang, with and without devices, on the `nodes` of its ranks; then reconcile it."""
        workload = gang.workload
        trial = gang.dry_run = tracked_gangs.DryRun()
        members = (*zip(workload.members, nodes, strict=False), *((each, nodes[0]) for each in workload.companions))
        planned = [plans.PlannedPod(each.rank, each.role, each.pod.name, each.pod.uid, node) for each, node in members]

        async def run() -> None:
            try:
                await self.writer.dry_run_start(workload.identity, planned)
                await self.writer.binder.yield_to_other_schedulers(planned[: len(nodes)])
                trial.problem = ""
            except plan_writer.WRITE_ERRORS as error:
                trial.problem = fenced_client.describe_error(error)
            self.cache.gangs.mark(identities.base(workload.identity).key)
            self.cache.pending.wake.set()

        self.tasks.later(f"try {gang.key}", run())

    def arrived(self, gang: tracked_gangs.TrackedGang) -> None:
        """End the gang's Kueue reservation, if it has one, and notify the admission check that its pods exist."""
        if reserver := gang.end_reservation():
            self.came(reserver)

    def go_on(self, gang: tracked_gangs.TrackedGang, stands: plans.Plan) -> None:
        """Start a task that resumes the partly written plan `stands` for the pods that still exist."""
        alive = {member.pod.uid for member in gang.workload.members if not member.pod.is_finished_or_abandoned}
        pending = [pod for pod in stands.pods if pod.uid in alive]
        self._write_by(gang, asyncio.create_task(self._go_on(gang.key, stands, pending), name=f"go on with {gang.key}"))

    def stop_waiting(self, gang: tracked_gangs.TrackedGang) -> plans.Plan | None:
        """Cancel a write that still waits for its devices, and return the gang's previous plan."""
        assert gang.task is not None
        gang.task.cancel()
        self.late.discard(gang.key)
        return self.unbegun.pop(gang.task)

    def take_done(self) -> list[WriteResult]:
        """Return the results of writes since the last call, or raise the exception that left a plan half written."""
        if self._defect is not None:
            raise self._defect
        done, self._done = self._done, []
        return done

    def abandon(self, gang: tracked_gangs.TrackedGang) -> None:
        """Deallocate the claims of a gang that ends while all its remaining pods are still gated.

        The pods now belong to another gang, which may be incomplete and would have no plan that covers these devices.
        """
        plan = gang.plan
        if plan is None or gang.task in self.unbegun:
            return
        there = (self.cache.pod_of(planned.uid) for planned in plan.pods)
        living = [pod for pod in there if pod is not None and not (pod.is_finished_or_abandoned or pod.deleting)]
        if not living or any(names.GATE not in pod.gates for pod in living):
            return

        def all_gated() -> bool:
            left = [pod for planned in plan.pods if (pod := self.cache.pod_of(planned.uid)) is not None]
            return bool(left) and all(names.GATE in pod.gates for pod in left)

        async def free() -> None:
            if not await self.writer.pods.any_ungated(plan):
                await self.writer.claims.take_back(plan.identity.namespace, plan.pods)
            elif all_gated():  # a pod could not be read, or the informer store is behind
                raise TimeoutError("it is not known whether a pod was ungated")

        async def take_back() -> None:
            try:
                await asyncio.sleep(patience.LOOK_S)  # requests of the cancelled write may still be in flight
                await background_writes.insist(f"abandon {gang.key}", free, all_gated)
            finally:
                self.abandoned.difference_update(pod.uid for pod in living)
                for identity in filter(None, (self.cache.gangs.gang_of((pod.namespace, pod.name)) for pod in living)):
                    self.cache.gangs.mark(identity.key)
                self.cache.pending.wake.set()

        self.abandoned.update(pod.uid for pod in living)
        self.tasks.later(f"abandon {gang.key}", take_back())

    def free_unreserved(self, plan: plans.Plan) -> None:
        """Deallocate the plan's claims that are reserved for no pod.

        That is safe, because kube-scheduler can't bind their pods without first updating the claims.
        """
        self.tasks.later(f"free {plan.identity.key}", self.writer.claims.take_back(plan.identity.namespace, plan.pods))

    def finished(self, gang: tracked_gangs.TrackedGang) -> None:
        """Cancel an ended gang's pending write, and delete its GangPlacement."""
        if gang.task is not None and not gang.task.done():
            gang.task.cancel()
        if gang.status.recorded or not gang.lone:
            self.tasks.later(f"finish {gang.key}", self.writer.records.finish(gang.workload))

    def reserved(self, gang: tracked_gangs.TrackedGang, more: int = 0) -> None:
        """Pass Kueue's admission check, because devices are reserved for the gang or it has capacity for `more` pods."""
        self._pass_check(gang, gang_messages.grows(gang, more, None) if more else gang_messages.promised(gang))
        if gang.plan is None and (deadline := self.deadline(gang.reserver)) is not None:
            self.kept_until[gang.key] = math.ceil(deadline)

    def queued(self, gang: tracked_gangs.TrackedGang, why: str) -> None:
        """Pass Kueue's admission check for a gang that has to wait for capacity."""
        self._pass_check(gang, reservation_answer.QUEUED.format(why=why))

    def _pass_check(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        placement = gang.placement
        asked = placement.gang if placement else gang.workload.gang
        decision = asked.decision_id if asked else ""
        # Kueue writes the domain into all pods of the Workload, also into those that follow their leader to other nodes.
        followed = placement is not None and any(role.followers for role in placement.gang.roles)
        domain = f"{placement.level} {placement.domain}" if placement and not followed else ""
        identity = gang.workload.identity
        provisional = identity.kind == identities.PREBUILT
        start = reservation_answer.Start(identity.name, decision, text, domain, provisional=provisional)
        if identity.kind == identities.ANNOTATED and asked is not None:
            podsets = frozenset(role.name for role in asked.roles)
            start = replace(start, shared_name=identity.owner, podsets=podsets)
        self.answer(gang.reserver, start)

    def drop_deadlines(self, is_reserved: Callable[[str], bool]) -> bool:
        """Remove the Kueue reservations that have ended from `kept_until`, and return whether there were any."""
        ended = [key for key in self.kept_until if not is_reserved(key)]
        for key in ended:
            del self.kept_until[key]
        return bool(ended)

    # Pods.

    def let_go(
        self,
        pod: pods.Pod,
        avoided: tuple[str, ...] = (),
        required: tuple[node_constraints.Requirement, ...] = (),
        expected: str = "",
    ) -> None:
        """Ungate a pod that needs no plan, and reconcile its gang again after a delay if that fails.

        An admission policy may deny all updates of the pod. No status covers such a pod, so it gets an Event.
        """

        async def ungate() -> None:
            try:
                await self.writer.pods.let_go(pod, avoided, required)
            except plan_writer.WRITE_ERRORS as error:
                self.cache.assume(pod.uid, "")
                await self._try_later(pod, event_messages.still_gated(fenced_client.describe_error(error)))
                raise

        if pod.uid not in self._still_gated and pod.uid not in self.cache.plans.assumed:
            if expected or pod.uid in self.cache.plans.set_aside:
                self.cache.assume(pod.uid, expected)
            self.tasks.later(f"release {pod.key}", ungate())

    def bind(self, pod: pods.Pod, node: str) -> None:
        """Bind a pod that needs no plan. If that fails, record an Event and reconcile its gang again after a delay."""
        place, subject = [plans.PlannedPod(0, "", pod.name, pod.uid, node)], kubernetes_events.Subject.pod(pod)
        reported = set[str]()

        async def report(text: str) -> None:
            if text not in reported:
                reported.add(text)
                self.recorder.record(subject, kubernetes_events.Reason.GANG_WAITING, text)

        async def write() -> None:
            try:
                await self.writer.binder.provision_volumes_and_await_fit(place, report)
                await self.writer.binder.bind_pods(None, place)
            except plan_writer.WRITE_ERRORS as error:
                self.cache.assume(pod.uid, "")
                if isinstance(error, pod_binder.Unbindable) and error.avoid:
                    self.failed_nodes = {uid: each for uid, each in self.failed_nodes.items() if self.cache.pod_of(uid)}
                    self.failed_nodes.setdefault(pod.uid, Counter())[node] += 1
                await self._try_later(pod, binding_messages.failed(fenced_client.describe_error(error)))
                raise

        if pod.uid not in self._still_gated:
            self.cache.assume(pod.uid, node)
            self.tasks.later(f"bind {pod.key}", write())

    def select_node(self, pod: pods.Pod, claim: str) -> None:
        self.tasks.later(
            f"provision {pod.key}", self.writer.binder.set_selected_node_of_volume_claim(pod.namespace, claim, pod.node)
        )

    async def _try_later(self, pod: pods.Pod, why: str) -> None:
        self.recorder.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.GANG_NOT_BOUND, why)
        self._still_gated.add(pod.uid)
        await asyncio.sleep(patience.BEHIND_S)
        self._still_gated.discard(pod.uid)
        if (identity := self.cache.gang_of(pod)) is not None:
            self.cache.gangs.mark(identity.key)
            self.cache.pending.wake.set()

    def unplan(self, pod: pods.Pod) -> None:
        """Remove the old placement from a pod whose claim was deallocated, so that its own node constraints apply again."""

        def holds() -> bool:
            return self.cache.pod((pod.namespace, pod.name)) is pod

        self.tasks.until_written(f"unplan {pod.key}", lambda: self.writer.pods.unplan(pod), holds)

    def update_terms(self, pod: pods.Pod, terms: str) -> None:
        """Annotate an ungated pod with its PodGroup's current settings. A denied write waits for the next reconciliation."""

        async def write() -> None:
            written = ""
            while written != self._terms[pod.uid]:  # the group may change meanwhile
                written = self._terms[pod.uid]
                await self.writer.pods.set_terms(pod, written)

        async def update() -> None:
            try:
                await background_writes.insist(
                    f"annotate {pod.key}", write, lambda: self.cache.pod_of(pod.uid) is not None
                )
            finally:
                del self._terms[pod.uid]

        if pod.uid not in self._terms:
            self.tasks.later(f"annotate {pod.key}", update())
        self._terms[pod.uid] = terms

    # Tasks.

    def _write_by(self, gang: tracked_gangs.TrackedGang, task: asyncio.Task[None]) -> None:
        gang.task = task
        task.add_done_callback(self._note_defect)
        self.tasks.keep(task)

    def _note_defect(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) and not isinstance(error, fenced_client.Fenced):
            self._defect = error
            self.cache.pending.wake.set()

    async def _write(
        self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None, overdue: Overdue
    ) -> None:
        problem, ungate_refused, avoid = "", False, frozenset[str]()
        report = functools.partial(self.reports.report_occupied, gang, grows=before is not None)
        ran = {pod.uid for pod in before.pods} if before else set()
        fresh = [pod for pod in new.pods if pod.uid not in ran]
        stands: plans.Plan | None = None
        try:
            async with contextlib.AsyncExitStack() as stack:
                stack.enter_context(self.observer.stage(gang.key, "write"))
                with self.observer.stage(gang.key, "free"):
                    if before is None:
                        await devices_free.await_evicted_pods_of_job(self.cache, new)
                    # A gang gives way once. Otherwise later pods could take its devices during every turn.
                    if not gang.failures and (rivals := rival_pods.ahead_of(self.cache, new)):
                        await self._free(gang, new, before, overdue)
                        await self.writer.fence.give_turn(rivals, new)
                        await self._free(gang, new, before, overdue)
                    await stack.enter_async_context(self.writer.fence.around(new.identity.namespace, fresh))
                    await self._free(gang, new, before, overdue)
                    if before is None and gang.dry_run != tracked_gangs.DryRun(""):
                        await self.writer.dry_run_start(new.identity, new.pods)
                    await devices_free.await_and_reserve_plugin_devices(self.cache, new)
                    await self.writer.binder.provision_volumes_and_await_fit(fresh, report)
                self.unbegun.pop(asyncio.current_task(), None)
                with self.writer.records.burst.starting():
                    await self._start(gang, new, before)
        except plan_writer.StartFailed as error:
            problem, ungate_refused = str(error), error.ungate_refused
            stands = error.plan_in_effect
        except (pod_binder.Unbindable, devices_free.PluginDevicesTaken) as error:
            problem, stands, avoid = str(error), before, error.avoid
        except fenced_client.Refused as error:
            problem, stands, ungate_refused = str(error), before, isinstance(error, dry_runs.Denied)
        except (TimeoutError, OSError, aiohttp.ClientError, errors.ApiError) as error:
            problem = fenced_client.describe_error(error)
            stands = before
        self._done.append(WriteResult(gang.key, new, problem, stands, ungate_refused, avoid))
        self.cache.pending.wake.set()

    async def _free(
        self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None, overdue: Overdue
    ) -> None:
        """Wait until no other pod holds the plan's devices, and report the blocking pods if that takes long."""
        ran = {pod.uid for pod in before.pods} if before else set()
        grows, reported = any(pod.uid in ran for pod in new.pods), ""
        try:
            soon_s = (
                patience.LOOK_S if devices_free.is_blocked_by_long_grace_period(self.cache, new) else patience.REPORT_S
            )
            # Replace the outdated wait reason in the gang's status early.
            if gang.status.message and gang.status.recorded and soon_s > patience.LOOK_S:
                soon_s -= patience.LOOK_S
                try:
                    return await devices_free.wait_until_devices_are_free(self.cache, new, patience.LOOK_S)
                except TimeoutError as early:
                    await self.reports.report_occupied(gang, str(early), grows, quiet=True)
                    gang.set_message("")  # so that the same message gets an Event if the wait continues
            await devices_free.wait_until_devices_are_free(self.cache, new, soon_s)
        except TimeoutError as problem:
            await self.reports.report_occupied(gang, str(problem), grows)

            async def report_overdue(holders: list[pods.Pod]) -> None:
                nonlocal reported
                if (
                    text := self.evictor.describe_undeletable_pod(holders, new.identity.namespace) or overdue(holders)
                ) and text != reported:
                    reported = text
                    await self.reports.report_occupied(gang, text, grows)
                    self.reports.mark_changed(gang.key)

            # other devices don't help if the victims' constraints block it
            if occupied_devices.holders(self.cache, new):
                self.late.add(gang.key)
            self.reports.mark_changed(gang.key)
            try:
                await devices_free.wait_until_devices_are_free(self.cache, new, late=report_overdue)
            except TimeoutError as last:
                raise plan_writer.StartFailed(str(last), before) from None
            finally:
                self.late.discard(gang.key)
                gang.late_since = None

    async def _start(self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None) -> None:
        if gang.gets_record(grows=before is not None):
            await self.writer.start_gang(
                gang.workload, new, before, lambda item: self.reports.report_running(gang, item)
            )
            return
        claimed = list(plan_members.claims_of(self.cache, new.identity.namespace, new.pods))
        if len(claimed) != sum(len(pod.claims) for pod in new.pods):
            raise plan_writer.StartFailed("its claim is gone")
        await self.writer.start_standalone_pod(new, claimed[0] if claimed else None)

    async def _go_on(self, key: str, stands: plans.Plan, pending: list[plans.PlannedPod]) -> None:
        problem, ungate_refused = "", False
        rest: plans.Plan | None = stands
        try:
            with self.observer.stage(key, "write"):
                async with self.writer.fence.around(stands.identity.namespace, pending):
                    await self.writer.finish_partial_plan(stands, pending)
        except plan_writer.StartFailed as error:
            problem, ungate_refused = str(error), error.ungate_refused
            rest = error.plan_in_effect
        except plan_writer.WRITE_ERRORS as error:
            problem = fenced_client.describe_error(error)
        self._done.append(WriteResult(key, stands, problem, rest, ungate_refused=ungate_refused))
        self.cache.pending.wake.set()
