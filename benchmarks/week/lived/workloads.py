"""The manifests of jobs and services, and the programs in their pods. The controllers are those of the scenarios."""

import asyncio
from dataclasses import dataclass

from benchmarks.week import clusters, demand
from benchmarks.week.lived import sites
from scheduler.core.model import names
from tests.scenarios.differential import job_controllers, service_controllers
from tests.scenarios.differential.node_pools import name_of
from tests.support import disruption_budgets, operator_manifests
from tests.support.mock_clusters import Item
from tests.testbed.embedded import objects

JOBS = "jobs.batch"
GRACE_S, TTL_S = 30, 60
RESUBMIT_S = demand.HOUR_S
"""The user of a failed Job creates it again after this time, so that no scheduler gains by losing work."""


def gates() -> Item:
    """Return what the recommended installation adds to a pod, even while Muster is down."""
    return {"schedulingGates": [{"name": names.GATE}]}


def containers(gpus: int, gpu_memory_gib: int) -> Item:
    """Return the part of a pod's spec that has its requests."""
    [container] = operator_manifests.template(gpus)["spec"]["containers"]
    for amounts in container["resources"].values() if gpu_memory_gib else ():
        amounts["memory"] = f"{gpus * gpu_memory_gib}Gi"
    return {"containers": [container]}


def job_manifest(job: demand.Job, notices: bool = True, gpu_memory_gib: int = 0) -> tuple[Item, Item]:
    """Return metadata and spec. Under a scheduler without `notices`, the time to save is the grace period."""
    notes = {"expected-seconds": str(job.expected_s)} if job.expected_s else {}
    notes |= {"safe-to-force-delete": "true"}
    notes |= {"resumable": "true"} if job.resumable else {}
    notes |= {"notice-period": f"{demand.NOTICE_S}s"} if job.saves_on_notice else {}
    template = operator_manifests.template(
        job.pod_gpus,
        restartPolicy="Never",
        priority=job.priority,
        subdomain=job.name,
        terminationGracePeriodSeconds=demand.NOTICE_S if job.saves_on_notice and not notices else GRACE_S,
        **containers(job.pod_gpus, gpu_memory_gib * job.memory_factor),
    )
    ignores = {
        "podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [job_controllers.DISRUPTED]}]},
        "podReplacementPolicy": "Failed",
    }
    retries = {
        "by index": ignores | {"backoffLimitPerIndex": 0, "maxFailedIndexes": 0, "backoffLimit": 2**31 - 1},
        "by job": ignores | {"backoffLimit": 6 * job.pods},
        "plain": {"backoffLimit": 6},
    }
    annotations = {names.PREFIX + key: value for key, value in notes.items()}
    spec = {"completionMode": "Indexed", "parallelism": job.pods, "completions": job.pods, "template": template}
    return {"name": job.name, "labels": {"gang": job.name}, "annotations": annotations}, spec | retries[job.retries]


@dataclass
class _Run:
    """A time in which all pods of a job run. `saved_s` counts from `working_from_s`, which follows the restore."""

    began_s: float
    working_from_s: float
    slowdown: float
    end: asyncio.TimerHandle
    saved_s: float = 0
    noticed: bool = False


class Training(sites.Workload):
    """A Job whose program works while all its pods run, and continues from its last checkpoint."""

    def __init__(self, site: sites.Site, job: demand.Job) -> None:
        self._site, self._cluster, self.job = site, site.cluster.within(job.tenant), job
        self._left_s, self._restore_s, self._wakes_s, self.lost_s = job.run_s, 0, 0.0, 0.0
        self._run: _Run | None = None
        self.completed = asyncio.Event()
        self._submit(held=bool(job.held_s))

    def step(self) -> None:
        site, controller = self._site, self._controller
        if controller.end:
            return
        controller.step(site.now)
        if (due_s := min((at for at in controller.create_at.values() if at > site.now), default=0)) != self._wakes_s:
            self._wakes_s = due_s
            site.later(due_s - site.now, site.wake, self)
        self._follow([pod for pod in controller.running() if pod["spec"]["nodeName"] not in site.silent_nodes])
        if controller.end:
            controller.stop()
            site.later(TTL_S, self._cluster.delete, JOBS, self.job.name)
        if controller.end == "Complete":
            self.completed.set()
        elif controller.end:
            site.later(RESUBMIT_S, self._submit)

    def shutdown_s(self, grace_s: float) -> float:
        """A checkpoint needs all pods, so the program saves on SIGTERM only if the whole Job is suspended."""
        run, whole = self._run, (self._cluster.get(JOBS, self.job.name) or {}).get("spec", {}).get("suspend")
        if not (run and whole and self.job.saves_on_notice and grace_s > demand.SAVE_S):
            return 0
        run.saved_s = self._site.now - run.working_from_s
        self.lost_s += demand.SAVE_S / self.job.pods
        return demand.SAVE_S

    def _submit(self, held: bool = False) -> None:
        metadata, spec = job_manifest(self.job, self._site.admission is None, self._site.week.cluster.gpu_memory_gib)
        if held:
            metadata["annotations"][names.PREFIX + "hold"] = "true"
        self._site.workloads[self.job.key] = self
        self._controller = job_controllers.Job(self._cluster, metadata, spec, gated=True)

    def _follow(self, running: list[Item]) -> None:
        site, run = self._site, self._run
        if self._left_s <= 0:  # A pod that was replaced after the work was done exits too.
            for pod in running:
                site.later(site.stop_s(pod), site.exit, pod, 0)
        elif run and len(running) < self.job.pods:
            worked_s = max(0, site.now - run.working_from_s)
            self._end_run(run, max(run.saved_s, worked_s - worked_s % demand.CHECKPOINT_S))
        elif run:
            noticed = any(names.PREFIX + "eviction-time" in pod["metadata"]["annotations"] for pod in running)
            if noticed and not run.noticed:
                site.later(demand.SAVE_S, self._report_checkpoint, run, site.now, running[0])
            run.noticed = noticed
        elif len(running) == self.job.pods:
            slowdown = site.week.cluster.slowdown(pod["spec"]["nodeName"] for pod in running)
            end = site.later(self._restore_s + self._left_s * slowdown, self._finish)
            self._run = _Run(site.now, site.now + self._restore_s, slowdown, end)
            self._follow(running)

    def _report_checkpoint(self, run: _Run, began_s: float, pod: Item) -> None:
        if run is self._run:
            run.saved_s = began_s - run.working_from_s
            report = {"annotations": {names.PREFIX + "last-checkpoint": objects.now()}}
            self._cluster.patch("pods", name_of(pod), {"metadata": report})

    def _end_run(self, run: _Run, kept_s: float) -> None:
        run.end.cancel()
        self._left_s -= kept_s / run.slowdown
        self.lost_s += self._site.now - run.began_s - kept_s
        self._run, self._restore_s = None, demand.RESTORE_S

    def _finish(self) -> None:
        self.lost_s += self._restore_s
        self._run, self._left_s = None, 0
        self.step()


class Serving(sites.Workload):
    """A Deployment of model servers, whose PodDisruptionBudget allows one unavailable replica."""

    load_s = 180

    def __init__(self, site: sites.Site, service: demand.Service) -> None:
        self._cluster, self._name = site.cluster.within(clusters.SERVING), service.name
        site.workloads[f"{clusters.SERVING}/{service.name}"] = self
        requests = containers(service.gpus, site.week.cluster.gpu_memory_gib)
        wanted = service_controllers.Service(service.name, service.base, service.gpus, spec=requests)
        self._controller = service_controllers.Controller(self._cluster, wanted, gates)
        spec = {"maxUnavailable": 1, "selector": {"matchLabels": {"gang": service.name}}}
        self._cluster.create(disruption_budgets.BUDGETS, {"metadata": {"name": service.name}, "spec": spec})
        self.step()

    def scale(self, replicas: int) -> None:
        self._controller.scale(replicas)
        self.step()

    def roll_out(self) -> None:
        self._controller.restart()
        self.step()

    def step(self) -> None:
        self._controller.step()
        wanted, ready = self._controller.service.replicas, len(self._controller.ready())
        health = {"expectedPods": wanted, "desiredHealthy": wanted - 1, "currentHealthy": ready}
        status = health | {"observedGeneration": 1, "disruptionsAllowed": self._spare()}
        self._cluster.patch(disruption_budgets.BUDGETS, self._name, {"status": status})

    def is_protected(self, pod: Item) -> bool:
        return pod in self._controller.ready() and not self._spare()

    def _spare(self) -> int:
        return max(0, len(self._controller.ready()) + 1 - self._controller.service.replicas)
