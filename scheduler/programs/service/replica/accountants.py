"""Keeps the leader's account of GPU-hours, outside the turns of the control loop, and saves it for the next leader."""

import asyncio
import contextlib
from collections.abc import Container, Mapping, Sequence

import structlog

from scheduler.common.apiserver import paths
from scheduler.controller.writer import fenced_client, leader_listeners
from scheduler.core.accounting import accounts, gpu_meters
from scheduler.core.gang import effects, events
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, observed_gangs, services
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import saved_state, usage_records

READ_S = 0.5
"""Changes are collected for this long. Starts and ends are delayed alike."""

TERMINATING_S = 10.0
"""How often the nodes with terminating pods are read, because no event reports that such a pod is stuck."""

SAVE_S, QUIET_SAVE_S = 60.0, 600.0
"""The shortest interval between writes, and the interval while no rate changes."""

LAST_SAVE_S = 2.0
"""How long the write at the end of a term may delay the release of the Lease."""

EVICTED_BY_KUBERNETES = frozenset({"EvictionByEvictionAPI", "PreemptionByScheduler"})
"""The reasons of the condition `DisruptionTarget` that are no failures."""

log = structlog.get_logger()


class LivePods(gpu_meters.PodStatusSource):
    """Answers the meter's questions from the cache. `terminating` collects the nodes whose pods may get stuck."""

    def __init__(self, loop: control_loop.ControlLoop) -> None:
        self._loop = loop
        self.terminating: set[str] = set()

    def running_ranks(self, placed: gang_allocations.PlacedGang) -> Container[int]:
        cache, gang = self._loop.cache, self._loop.tracked.get(placed.gang.name)
        ranked = enumerate(gang.ranked if gang else ())
        return {rank for rank, uid in ranked if uid in cache.plans.holders and self._works(cache.pod_of(uid))}

    def idle_gpu_count_by_rank(self, placed: gang_allocations.PlacedGang) -> Mapping[int, int]:
        idle, gang = self._loop.gpu_metrics.idle_gpus, self._loop.tracked.get(placed.gang.name)
        return {rank: idle[uid] for rank, uid in enumerate(gang.ranked if gang and idle else ()) if uid in idle}

    def may_have_used_gpus(self, name: str) -> bool:
        return name not in self._loop.gpu_metrics.never_worked

    def workload_name(self, gang: gangs.Gang) -> str:
        tracked = self._loop.tracked.get(gang.name)
        pod = next(iter(tracked.pods), tracked.last_pod) if tracked else None
        return _workload(pod, tracked.workload.identity) if tracked and pod else super().workload_name(gang)

    def tenant_and_workload_of_holder(self, holder: str) -> tuple[str, str] | None:
        cache, users = self._loop.cache, self._loop.foreign.consumers(holder)
        if users is None:
            return None
        pod = next(filter(None, map(cache.pod_of, sorted(users))), None)
        if pod is None:
            return super().tenant_and_workload_of_holder(holder)
        if self._is_stuck(pod):
            return None
        return self._loop.view.tenant_of(pod), _workload(pod, cache.gangs.gang_of((pod.namespace, pod.name)))

    def _works(self, pod: pods.Pod | None) -> bool:
        return pod is not None and _runs(pod) and not self._is_stuck(pod)

    def _is_stuck(self, pod: pods.Pod) -> bool:
        """Return whether a deleted pod only still exists because its node does not end it."""
        if not pod.deleting:
            return False
        self.terminating.add(pod.node)
        node = self._loop.cache.live.node(pod.node)
        return bool((node and not node.ready) or self._loop.core.overdue.any_of([pod]))


class Accountant(leader_listeners.Listener):
    """Fills `ControlLoop.account` for one term."""

    def __init__(self, api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
        self._api, self._loop = api, loop
        self._path = paths.of("v1", "configmaps", namespace, usage_records.NAME)
        self._stale, self._unsaved = asyncio.Event(), asyncio.Event()
        self._began, self._inherited = loop.clock(), False
        self._copy: dict[str, str] = {}  # of a malformed record, until the first write
        loop.account = accounts.Account(loop.core.epoch_s + self._began, loop.core.epoch_s + self._began)
        self._pods = LivePods(loop)
        self.meter = gpu_meters.Meter(loop.machine, loop.account, self._pods, loop.core.epoch_s)
        loop.executor.observer.listeners += (self,)
        loop.cache.listen(self._changed)

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        self.meter.record_decision(event, follows, self._loop.machine.now)
        self._stale.set()

    def touch(self, node: str) -> None:
        """Have a node read again soon."""
        self.meter.mark_node_stale(node)
        self._stale.set()

    async def run(self) -> None:
        """Count and save until cancelled, and then save once more."""
        try:
            await self._count()
        except asyncio.CancelledError:
            await self._save_last()
            raise
        finally:
            self._began = self._loop.clock()  # for a restart after an exception

    async def _count(self) -> None:
        await asyncio.sleep(READ_S)  # a new leader writes its first plans before every node is read
        self.meter.refresh_usage_of_changed_nodes(self._began)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._save(dict(self.meter.account.rates)), name="usage record")
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(TERMINATING_S if self._pods.terminating else None):
                        await self._stale.wait()
                await asyncio.sleep(READ_S)
                self._stale.clear()
                while self._pods.terminating:
                    self.meter.mark_node_stale(self._pods.terminating.pop())
                if self.meter.refresh_usage_of_changed_nodes(self._loop.clock()):
                    self._unsaved.set()

    def _changed(self, change: informer_store.Change) -> None:
        before, after = change.before, change.after
        pod = after or before
        if not isinstance(pod, pods.Pod) or not (pod.node and pod.has_devices):
            return
        if _runs(before) != _runs(after) or pod.deleting:
            self.touch(pod.node)
        if before is None or after is None or not _runs(before) or _loss(before):
            return
        if cause := accounts.State.LOST_TO_FAILURES if after.crashes > before.crashes else _loss(after):
            self.meter.record_work_lost_with_pod(
                self._loop.cache.plans.holders.get(pod.uid, ""), cause, self._loop.clock()
            )

    async def _save(self, first_rates: accounts.Rates) -> None:
        """Write the record regularly, but never before the previous leader's has been read."""
        account = self.meter.account
        while True:
            self._unsaved.clear()
            account.accrue_usage_until(self.meter.epoch_s + self._loop.clock())
            try:
                if self._inherited:
                    await self._write()
                else:
                    await self._inherit(first_rates)
                    self._inherited = True
                    self._unsaved.set()
                self._loop.account_problem = ""
            except saved_state.UNANSWERED as error:
                if not self._loop.account_problem:
                    log.warning("GPU-hours are not saved", configmap=usage_records.NAME, problem=str(error))
                    self._unsaved.set()
                verb = "written" if self._inherited else "read"
                self._loop.account_problem = f"ConfigMap {usage_records.NAME} can't be {verb}; see the scheduler's log"
                account.compact_history(accounts.MAX_ENTRIES)
            await asyncio.sleep(SAVE_S)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(QUIET_SAVE_S - SAVE_S):
                    await self._unsaved.wait()

    async def _save_last(self) -> None:
        if not (self._inherited and self._api.is_leader()):
            return
        self.meter.account.accrue_usage_until(self.meter.epoch_s + self._loop.clock())
        try:
            async with asyncio.timeout(LAST_SAVE_S):
                await self._write()
        except saved_state.UNANSWERED as error:
            log.warning(
                "GPU-hours are not saved", configmap=usage_records.NAME, problem=fenced_client.describe_error(error)
            )

    async def _write(self) -> None:
        data = self._copy | {usage_records.KEY: usage_records.encode(self.meter.account)}
        await self._api.patch(self._path, {"data": data})
        self._copy = {}

    async def _inherit(self, first_rates: accounts.Rates) -> None:
        data = (await self._api.get(self._path)).get("data") or {}
        try:
            if text := data.get(usage_records.KEY, ""):
                self.meter.account.merge_previous_leader_account(usage_records.decode(text), first_rates, SAVE_S)
        except saved_state.MALFORMED:
            self._copy = saved_state.copy_of_malformed(usage_records.KEY, text)


def _workload(pod: pods.Pod, gang: observed_gangs.Identity | None) -> str:
    """Return one name for all pods of a service, of a workload with stages, or of a controller of standalone pods."""
    if own := services.service_membership_of_pod(pod):
        return own.service.namespaced_key
    if gang and not (gang.kind == identities.STANDALONE and pod.owner.kind):
        return identities.base(gang).key
    return f"{pod.namespace}/{(pod.owner.kind or identities.STANDALONE).lower()}-{pod.owner.name or pod.name}"


def _runs(pod: pods.Pod | None) -> bool:
    return pod is not None and bool(pod.node) and not pod.finished


def _loss(pod: pods.Pod) -> accounts.State | None:
    """Return why a pod's work is lost, unless Muster has evicted it. A pod that its user deletes may also end as Failed."""
    if pod.evicted:
        return None
    if pod.disrupted in EVICTED_BY_KUBERNETES:
        return accounts.State.LOST_TO_EVICTIONS
    return accounts.State.LOST_TO_FAILURES if pod.disrupted or (pod.phase == "Failed" and not pod.deleting) else None
