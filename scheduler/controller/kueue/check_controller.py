"""Runs the admission check: feeds it Kueue's watch events, forwards its requests to the planner, and writes statuses."""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

import structlog

from scheduler.common import faultpoint
from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.backoffs import Backoff
from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.kueue import admission_check, quota_releases
from scheduler.controller.messages import reservation_answer
from scheduler.controller.writer import fenced_client
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import kueue

TICK_S = 1.0
PAUSES = Backoff(0.2, 30.0)
"""The backoff for retrying a failed write."""

log = structlog.get_logger()


class Planner(Protocol):
    """The component that reserves devices for Workloads. Both methods return immediately."""

    def reserve(self, workload: kueue.Workload) -> None:
        """Start reserving devices for a Workload. Call `Controller.answer` once, even if they are already reserved."""

    def cancel(self, uid: str) -> None:
        """Free the devices reserved for pods that do not exist yet, or drop the pending request. Otherwise do nothing."""


class Controller:
    """Carries out the admission check's decisions during one leadership term.

    `changed`, `answer` and `pods_came` are called on the event loop and never block. `run` performs the API writes.

    Parameters
    ----------
    api : FencedClient
        A client without retries. This class retries a failed write after writing the other objects.
    served : Mapping
        The informer store's watched path for each kind, which determines the API version to write.
    """

    def __init__(
        self,
        api: fenced_client.FencedClient,
        served: Mapping[str, str],
        planner: Planner,
        workloads: admission_check.CheckedWorkloads | None = None,
        clock: Callable[[], float] | None = None,
    ) -> None:
        self.api, self.served, self.planner, self.clock = api, served, planner, clock or time.time
        self.workloads = workloads or admission_check.CheckedWorkloads()
        self._writes: dict[str, admission_check.Write] = {}
        self._failures: dict[str, int] = {}
        self._wake = asyncio.Event()

    def changed(self, change: informer_store.Change) -> None:
        """Handle a watch event for a Workload, AdmissionCheck or ResourceFlavor."""
        workloads, now = self.workloads, self.clock()
        match change.kind, change.after:
            case kueue.WORKLOADS, None:
                self._do(workloads.forget_workload(change.before.uid))
            case kueue.WORKLOADS, workload:
                if change.before is not None and change.before.uid != workload.uid:
                    self._do(workloads.forget_workload(change.before.uid))
                self._do(workloads.changed(workload, now))
            case kueue.CHECKS, None:
                self._do(workloads.forget_admission_check(change.before.name))
            case kueue.CHECKS, check:
                self._do(workloads.check_changed(check, now))
            case kueue.FLAVORS, flavor if flavor and change.before and change.before.nodes != flavor.nodes:
                self._do(workloads.flavor_changed(flavor.name, now))

    def answer(self, uid: str, answer: reservation_answer.Answer) -> None:
        """Apply the result of the device reservation for a Workload, and queue the resulting status write."""
        self._do(self.workloads.answered(uid, answer, self.clock()))

    def renew(self, is_outdated: Callable[[kueue.Workload], bool]) -> None:
        """Replan each Ready or queued, not yet admitted Workload for which `is_outdated` is true."""
        self._do(self.workloads.renew(is_outdated, self.clock()))

    def reword(self, uid: str, message: str) -> None:
        """Update the message of a Workload's Ready check, to report what happened to its reserved devices."""
        self._do(self.workloads.reworded(uid, message, self.clock()))

    def requeue(self, uid: str, reason: str) -> None:
        """Have Kueue suspend and requeue the job of an admitted Workload. `reason` is that of Muster's eviction."""
        self._do(self.workloads.requeue(uid, reason))

    def pods_came(self, uid: str) -> None:
        """Record that all of a Workload's pods exist, so that its reservation no longer times out."""
        self.workloads.pods_came(uid)

    async def run(self) -> None:
        """Perform queued status writes and process timeouts until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._tick(), name="kueue deadlines")
            group.create_task(self._write_all(), name="kueue writes")

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            self._do(self.workloads.tick(self.clock()))

    async def _write_all(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            for key in tuple(self._writes):
                await self._write(key)

    def _do(self, effects: Iterable[admission_check.Effect]) -> None:
        for effect in effects:
            match effect:
                case admission_check.Reserve():
                    self.planner.reserve(effect.workload)
                case admission_check.Cancel():
                    log.info("reservation given back", workload=effect.key, uid=effect.uid, because=effect.because)
                    self.planner.cancel(effect.uid)
                case admission_check.Report() | admission_check.Reset() | admission_check.FreeQuota():
                    self._queue(f"workload {effect.workload.key}", effect)
                case admission_check.Requeue():
                    self._queue(f"eviction of workload {effect.workload.key}", effect)
                case admission_check.Activate():
                    self._queue(f"check {effect.check.name}", effect)

    def _queue(self, key: str, effect: admission_check.Write) -> None:
        self._writes[key] = effect  # a newer write for the same object replaces an older one
        self._wake.set()

    async def _write(self, key: str) -> None:
        """Perform one queued status write. Retry failures with backoff, unless a newer write has replaced it."""
        effect = self._writes.pop(key)
        kind = kueue.CHECKS if isinstance(effect, admission_check.Activate) else kueue.WORKLOADS
        watched = self.served.get(kind)
        if watched is None:
            return  # Kueue was uninstalled; everything is listed again when it returns
        version = watched.removeprefix("/apis/").removesuffix(f"/{kind}")
        try:
            if isinstance(effect, admission_check.Report | admission_check.Reset):
                await self._report(effect, version)
            elif isinstance(effect, admission_check.FreeQuota):
                await self._patch(effect.workload, version, quota_releases.without_quota(effect.workload, self.clock()))
            elif isinstance(effect, admission_check.Requeue):
                status = quota_releases.as_preempted(effect.workload, effect.reason, self.clock())
                await self._patch(effect.workload, version, status)
            else:
                await self._activate(effect, version)
        except errors.Conflict, errors.NotFound:  # the informer store's next update triggers a new write
            self._failures.pop(key, None)
        except errors.ApiError as error:
            self._later(key, effect, str(error))
        except fenced_client.Fenced as error:
            log.warning("status not written", object=key, cause=str(error))
        except errors.UNANSWERED as error:
            self._later(key, effect, f"{type(error).__name__}: {error}")
        else:
            self._failures.pop(key, None)

    def _later(self, key: str, effect: admission_check.Write, cause: str) -> None:
        count = self._failures[key] = self._failures.get(key, 0) + 1
        wait_s = PAUSES.pause_s(count)
        log.warning("status not written", object=key, cause=cause, again_s=wait_s)
        asyncio.get_running_loop().call_later(wait_s, self._again, key, effect)

    def _again(self, key: str, effect: admission_check.Write) -> None:
        if key not in self._writes:
            self._queue(key, effect)

    async def _report(self, effect: admission_check.Report | admission_check.Reset, version: str) -> None:
        workload = effect.workload
        metadata = {"name": workload.name, "namespace": workload.namespace, "resourceVersion": workload.version}
        conditions = {"conditions": list(effect.conditions)} if effect.conditions else {}
        body = _body(version, "Workload", metadata, {"admissionChecks": list(effect.entries), **conditions})
        path = paths.of(version, kueue.WORKLOADS, workload.namespace, workload.name, "status")
        await self.api.server_side_apply(path, body, kueue.FIELD_MANAGER)
        faultpoint.reach("check-answered")

    async def _patch(self, workload: kueue.Workload, version: str, status: Mapping[str, Any]) -> None:
        path = paths.of(version, kueue.WORKLOADS, workload.namespace, workload.name, "status")
        await self.api.patch(path, {"metadata": {"resourceVersion": workload.version}, "status": status})

    async def _activate(self, effect: admission_check.Activate, version: str) -> None:
        check = effect.check
        condition = {
            "type": "Active",
            "status": "True" if effect.active else "False",
            "reason": effect.reason,
            "message": effect.message,
            "observedGeneration": check.generation,
            "lastTransitionTime": timestamp(self.clock()),
        }
        body = _body(version, "AdmissionCheck", {"name": check.name}, {"conditions": [condition]})
        await self.api.server_side_apply(
            paths.of(version, kueue.CHECKS, "", check.name, "status"), body, kueue.FIELD_MANAGER
        )
        faultpoint.reach("check-activated")


def _body(version: str, kind: str, metadata: Mapping[str, Any], status: Mapping[str, Any]) -> dict[str, Any]:
    return {"apiVersion": version, "kind": kind, "metadata": dict(metadata), "status": dict(status)}
