"""Writes a plan to the GangPlacement, the claims and the pods, in that order, and rolls it back on failure.

The number of sequential round trips does not depend on the gang's size: 1 for the GangPlacement, 2 for the claims, 1
for the pods and 1 for the final status. A standalone pod has no GangPlacement, because a single claim can't be half
allocated and the term annotation on the claim serves for recovery (ADR 0007).

`scheduler.controller.writer.fenced_client` explains why a paused leader can't interfere with the next one.
"""

import asyncio
import contextlib
import functools
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace

import structlog

from scheduler.common.apiserver import client, errors
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import (
    allocation_status,
    claim_writer,
    device_fence,
    dry_runs,
    fenced_client,
    gang_placement,
    leader_listeners,
    placement_writer,
    pod_binder,
    pod_writer,
)
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects.claims import Claim
from scheduler.inputs.workloads import observed_gangs, plans

log = structlog.get_logger()


class StartFailed(Exception):
    """A plan could not be written.

    Attributes
    ----------
    plan_in_effect : Plan or None
        The plan that now applies: the new plan if it can no longer be rolled back, otherwise the previous one.
    ungate_refused : bool
        Whether the API server refused to ungate every pod, possibly permanently.
    """

    def __init__(self, detail: str, plan_in_effect: plans.Plan | None = None, ungate_refused: bool = False) -> None:
        super().__init__(detail)
        self.plan_in_effect = plan_in_effect
        self.ungate_refused = ungate_refused


WRITE_ERRORS = (*errors.FAILED, fenced_client.Refused, StartFailed, LookupError)
"""The errors of a failed plan write. `fenced_client.Fenced` is excluded, because a former leader must not roll back."""


@dataclass(slots=True, eq=False)
class PlanWriter:
    """Starts gangs during one leadership term: it stores each plan, allocates the claims and ungates the pods.

    Parameters
    ----------
    is_leader : callable
        Returns whether this process still leads. It is called before each write.
    seen : callable
        Finds a pod in the informer store.
    conditions : callable
        Finds the binding conditions of a device.
    is_latest_term : callable
        Checks that no later leader exists.
    obstacle : callable
        A last check before ungating. It returns a reason to abort the plan, or "".
    caught_up : callable, optional
        Returns a stopped informer store that reflects all writes before the call. Recovery reads it instead of listing.
    queued_s, lasts_s, counts : callable
        Return a gang's queue time, expected run time and pod counts, for its GangPlacement.
    cache, binds_labels
        For the `pod_binder.PodBinder`. Without a cache, no pod is bound.
    is_cache_running : bool
        Whether the cache follows the API server, and so shows which devices other schedulers take.
    """

    api: client.Client
    term: int
    device_class: Callable[[str], JsonDict | None]
    is_leader: Callable[[], bool] = fenced_client.always_leader
    seen: pod_writer.Seen = pod_writer.nothing
    observer: leader_listeners.Observer = field(default_factory=leader_listeners.Observer)
    conditions: allocation_status.Conditions = allocation_status.unconditional
    is_latest_term: fenced_client.IsLatestTerm = field(default=fenced_client.never_confirm_latest_term, kw_only=True)
    uuids: claim_writer.Uuids = field(default=claim_writer.no_uuids, kw_only=True)
    obstacle: Callable[[plans.Plan], str] = field(default=lambda _: "", kw_only=True)
    caught_up: Callable[[], Awaitable[informer_store.InformerStore]] | None = field(default=None, kw_only=True)
    queued_s: Callable[[str], float] = field(default=lambda _: math.inf, kw_only=True)
    lasts_s: Callable[[str], float | None] = field(default=lambda _: None, kw_only=True)
    counts: Callable[[str], gang_placement.PodCounts | None] = field(default=lambda _: None, kw_only=True)
    cache: caches.ClusterCache | None = field(default=None, kw_only=True)
    binds_labels: bool = field(default=True, kw_only=True)
    is_cache_running: bool = field(default=True, kw_only=True)
    fence: device_fence.DeviceFence = field(init=False)
    binder: pod_binder.PodBinder = field(init=False)
    fenced: fenced_client.FencedClient = field(init=False)
    claims: claim_writer.ClaimWriter = field(init=False)
    pods: pod_writer.PodWriter = field(init=False)
    records: placement_writer.PlacementWriter = field(init=False)

    def __post_init__(self) -> None:
        self.fenced = fenced_client.FencedClient(
            self.api, self.term, self.is_leader, on_fenced=self.observer.fenced, is_latest_term=self.is_latest_term
        )
        cache = self.cache or caches.ClusterCache(self.api)
        self.fence = device_fence.DeviceFence(
            self.fenced, cache if self.is_cache_running else caches.ClusterCache(self.api)
        )
        self.claims = claim_writer.ClaimWriter(
            self.fenced, self.device_class, self.conditions, self.uuids, self.fence.check_free
        )
        self.pods = pod_writer.PodWriter(self.fenced, self.seen)
        self.binder = pod_binder.PodBinder(self.fenced, cache, self.binds_labels)
        self.records = placement_writer.PlacementWriter(
            self.fenced, self.observer.trace, queued_s=self.queued_s, lasts_s=self.lasts_s, counts=self.counts
        )

    async def start_gang(
        self,
        gang: observed_gangs.ObservedGang,
        new: plans.Plan,
        before: plans.Plan | None,
        defer: Callable[[JsonDict], None] | None = None,
    ) -> None:
        """Store the plan `new` in the GangPlacement, then allocate the claims of the pods not in `before` and ungate them.

        While other gangs start too, no status is written, and `defer` gets the GangPlacement to set it to Running later.

        Raises
        ------
        StartFailed
            The plan was rolled back, unless a pod was already ungated or the API server was unreachable.
        """
        had = {pod.uid for pod in before.pods} if before else set()
        fresh = [pod for pod in new.pods if pod.uid not in had]
        try:
            with self.observer.stage(new.identity.key, "record"):
                item = await self.records.write(gang, new)
            with self.observer.stage(new.identity.key, "claims"):
                item = await self._allocate_claims_and_set_phase(item, new, fresh)
                await self.fence.check_alone(new.identity.namespace, fresh)
            if obstacle := self.obstacle(new):
                raise StartFailed(obstacle)
            self.binder.raise_unless_pods_fit(fresh)
        except fenced_client.Fenced as error:
            raise StartFailed(fenced_client.describe_error(error), new) from error
        except WRITE_ERRORS as error:
            why = fenced_client.describe_error(error)
            await self._revert_to_previous_plan(gang, new, before, fresh, why)
            raise StartFailed(why, before) from error
        await self._ungate_or_bind_pods(
            new, fresh, functools.partial(self._revert_to_previous_plan, gang, new, before, fresh), before
        )
        if defer is not None and self.records.burst.starts > 1:
            defer(item)
        else:
            await self.set_phase_running(item)

    async def dry_run_start(self, gang: observed_gangs.Identity, planned: Iterable[plans.PlannedPod]) -> None:
        """Raise `dry_runs.Denied` if the API server would let only some of the pods start."""
        found = ((pod, each) for each in planned if (pod := self.seen((gang.namespace, each.name))) is not None)
        await dry_runs.check(self.fenced, gang.name, found, self.binds_labels)

    async def start_standalone_pod(self, plan: plans.Plan, claim: Claim | None) -> None:
        """Allocate a standalone pod's claim, if it has one, and ungate the pod. No GangPlacement is written.

        `claim` is the informer store's copy of the claim.

        Raises
        ------
        StartFailed
        """
        (pod,) = plan.pods
        space = plan.identity.namespace
        try:
            if claim is not None:
                with self.observer.stage(plan.identity.key, "claims"):
                    await self.claims.allocate_lone(space, pod, claim)
                    await self.fence.check_alone(space, plan.pods)
            self.binder.raise_unless_pods_fit(plan.pods)
        except fenced_client.Fenced as error:
            raise StartFailed(fenced_client.describe_error(error), plan) from error
        except WRITE_ERRORS as error:
            why = fenced_client.describe_error(error)
            await self._deallocate_standalone_pod_claims(plan, why)
            raise StartFailed(why) from error
        await self._ungate_or_bind_pods(
            plan, plan.pods, functools.partial(self._deallocate_standalone_pod_claims, plan)
        )

    async def finish_partial_plan(self, plan: plans.Plan, pending: Iterable[plans.PlannedPod]) -> None:
        """Finish a partly written plan by allocating the claims of its `pending` pods and ungating them.

        Raises
        ------
        StartFailed
            If no pod was ungated yet, the plan was rolled back. Otherwise as much as possible was written, and
            `plan_in_effect` is the plan, without the pods that Muster was to bind and that no longer fit their nodes.
        """
        pending = list(pending)
        try:
            self.binder.raise_unless_pods_fit(pending)
        except pod_binder.Unbindable as error:
            raise StartFailed(str(error), await self._finish_without_unbindable_pods(plan, pending, error)) from error
        try:
            await self.claims.allocate_all(plan, pending)
            await self.fence.check_alone(plan.identity.namespace, pending)
        except fenced_client.Fenced as error:
            raise StartFailed(fenced_client.describe_error(error), plan) from error
        except WRITE_ERRORS as error:
            why = fenced_client.describe_error(error)
            if not await self.pods.any_ungated(plan):
                await self.roll_back_plan(plan, plan.pods, why)
                raise StartFailed(why) from error
            log.warning("a gang with running pods is incomplete", gang=plan.identity.key, problem=why)
        await self._ungate_or_bind_pods(plan, pending, functools.partial(self.roll_back_plan, plan, plan.pods))
        item = await self.records.read(plan.identity)
        if item is not None:
            await self.set_phase_running(item)

    async def _finish_without_unbindable_pods(
        self, plan: plans.Plan, pending: list[plans.PlannedPod], bind_error: pod_binder.Unbindable
    ) -> plans.Plan | None:
        """Roll a plan back or, if a pod has started, finish it without the pods that no longer fit their nodes.

        Return what is left of the plan, or None if it was rolled back.
        """
        if not await self.pods.any_ungated(plan):
            await self.roll_back_plan(plan, plan.pods, str(bind_error))
            return None
        with _wrap_rollback_errors(plan, str(bind_error)):
            await self.claims.take_back(plan.identity.namespace, (pod for pod in pending if pod.uid in bind_error.uids))
        await self.finish_partial_plan(plan, (pod for pod in pending if pod.uid not in bind_error.uids))
        return replace(plan, pods=tuple(pod for pod in plan.pods if pod.uid not in bind_error.uids))

    async def roll_back_plan(self, plan: plans.Plan, planned: Iterable[plans.PlannedPod], why: str) -> None:
        """Deallocate the unused claims of the `planned` pods, then remove the plan from its GangPlacement.

        Raises
        ------
        StartFailed
            The rollback failed, so the plan still applies.
        """
        with _wrap_rollback_errors(plan, why):
            await self.claims.take_back(plan.identity.namespace, planned)
            await self.records.clear(plan.identity, why)

    async def _deallocate_standalone_pod_claims(self, plan: plans.Plan, why: str) -> None:
        """Deallocate the claims of a standalone pod whose start has failed. Raise `StartFailed` if that fails too."""
        with _wrap_rollback_errors(plan, why), self.observer.stage(plan.identity.key, "rollback"):
            await self.claims.take_back(plan.identity.namespace, plan.pods)

    async def _revert_to_previous_plan(
        self,
        gang: observed_gangs.ObservedGang,
        new_plan: plans.Plan,
        previous_plan: plans.Plan | None,
        added_pods: list[plans.PlannedPod],
        why: str,
    ) -> None:
        """Deallocate the claims of `added_pods` and revert the GangPlacement, so that no later leader resumes `new_plan`."""
        with self.observer.stage(new_plan.identity.key, "rollback"):
            if previous_plan is None:
                await self.roll_back_plan(new_plan, added_pods, why)
                return
            with _wrap_rollback_errors(new_plan, why):
                await self.claims.take_back(new_plan.identity.namespace, added_pods)
                record = await self.records.write(gang, previous_plan)
                await self.records.update_status(record, gang_placement.Phase.RUNNING, "", why)

    async def _allocate_claims_and_set_phase(
        self, placement_object: JsonDict, plan: plans.Plan, added_pods: Iterable[plans.PlannedPod]
    ) -> JsonDict:
        """Allocate the claims and concurrently set the phase to Allocating. Wait for both, even if one fails."""
        if not any(pod.claims for pod in plan.pods):
            return placement_object  # there is nothing to allocate, and the status that follows the ungating is moments away
        if self.records.burst.starts > 1:
            await self.claims.allocate_all(plan, added_pods)
            return placement_object
        updating = self.records.update_status(placement_object, gang_placement.Phase.ALLOCATING, "", "")
        allocating = self.claims.allocate_all(plan, added_pods)
        done, updated = await asyncio.gather(allocating, updating, return_exceptions=True)
        for result in (done, updated):
            if isinstance(result, BaseException):
                raise result
        return updated  # type: ignore[return-value]

    async def _ungate_or_bind_pods(
        self,
        plan: plans.Plan,
        planned: Iterable[plans.PlannedPod],
        undo: Callable[[str], Awaitable[None]],
        previous_plan: plans.Plan | None = None,
    ) -> None:
        """Ungate or bind the `planned` pods. If all are denied, call `undo`, so that the devices do not stay blocked."""
        planned = list(planned)
        gated = [pod for pod in planned if not self.binder.is_bound_by_muster(pod)]
        binds = len(gated) < len(planned)
        try:
            with self.observer.stage(plan.identity.key, "release"):
                if binds:
                    await self.binder.bind_pods(plan, planned)
                await self.pods.ungate_all(plan, gated)
        except (*WRITE_ERRORS, fenced_client.Fenced) as error:
            why = f"not all pods were {'bound' if binds else 'ungated'}: {fenced_client.describe_error(error)}"
            if not fenced_client.is_permanent_refusal(error) or await self.pods.any_ungated(plan):
                raise StartFailed(why, plan) from error
            await undo(why)
            raise StartFailed(why, previous_plan, ungate_refused=True) from error

    async def set_phase_running(self, placement_object: JsonDict) -> None:
        """Set a GangPlacement's phase to Running. A failure is only noted for a later retry, since the gang runs anyway."""
        key, running = (
            f"{placement_object['metadata']['namespace']}/{placement_object['metadata']['name']}",
            gang_placement.Phase.RUNNING,
        )
        try:
            with self.observer.stage(key, "status"):
                placement_object = await self.records.update_status(placement_object, running, "", "")
        except (*WRITE_ERRORS, fenced_client.Fenced) as error:
            log.warning(
                "status not written",
                placement=placement_object["metadata"]["name"],
                problem=fenced_client.describe_error(error),
            )
        if (placement_object.get("status") or {}).get("phase") != running.value:
            self.records.mark_behind(key)


@contextlib.contextmanager
def _wrap_rollback_errors(plan: plans.Plan, why: str) -> Iterator[None]:
    """Turn an error during a rollback into a `StartFailed` that reports `plan` as still applying."""
    try:
        yield
    except (*WRITE_ERRORS, fenced_client.Fenced) as error:
        raise StartFailed(
            f"{why}; and it could not be rolled back: {fenced_client.describe_error(error)}", plan
        ) from error
