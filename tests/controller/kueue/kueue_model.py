"""A model of Kueue's handling of Jobs in one BestEffortFIFO queue with Muster's check, for the mock clusters."""

import functools
import time
from collections import Counter

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.controller.kueue import check_controller
from scheduler.inputs.cluster import suspended_owners
from scheduler.inputs.objects import kueue
from tests.scenarios.differential import cases, job_controllers, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import fake_kueue

WORKLOADS, JOBS = f"workloads.{kueue.GROUP}", "jobs.batch"


def condition(item, kind):
    return next((each for each in item.get("status", {}).get("conditions", ()) if each["type"] == kind), {})


def holds(item, kind):
    return condition(item, kind).get("status") == "True"


class Kueue:
    """Time passes only in `wait`. `admitted_s` is each job's execution time, and `reasons` are those of its evictions."""

    def __init__(self, site, quota):
        self.site, self.cluster, self.quota, self.is_down = site, site.cluster, quota, False
        self.jobs, self.admitted_s, self.reasons = {}, Counter(), {}

    async def submit(self, name, pods, gpus=8, wait_s=14, **more):
        labels = {suspended_owners.QUEUE_NAME: "q"} | more.pop("labels", {})
        asked = cases.Workload(name, (pods,), gpus, labels=labels, **{"retries": 0, "run_s": 86_400} | more)
        job = self.jobs[name] = self.site.add_job(asked)
        job.stopped = True
        job.step(self.site.now, 0)
        self.cluster.patch(JOBS, name, {"spec": {"suspend": True}})
        job.stopped, item = False, self.cluster.get(JOBS, name)
        podset = {"name": "main", "count": pods, "template": item["spec"]["template"]}
        spec = {"podSets": [podset], "queueName": "q", "priority": asked.priority}
        self.cluster.create(WORKLOADS, {"metadata": {"name": name} | job_controllers.owned_by(item), "spec": spec})
        await self.wait(wait_s)
        return job

    async def wait(self, seconds):
        for _ in range(0, seconds, sites.STEP_S):
            if not self.is_down:
                self._step()
            self.admitted_s.update({name_of(each): sites.STEP_S for each in self._live() if holds(each, "Admitted")})
            await self.site.wait(sites.STEP_S)

    def _live(self):
        return [each for each in self.cluster.of(WORKLOADS) if not holds(each, "Finished")]

    def _step(self):
        for item in self._live():
            name, checks = name_of(item), item.get("status", {}).get("admissionChecks", ())
            if self.jobs[name].end:
                self._set(item, {"Finished": True})
            elif holds(item, "Evicted") and holds(item, "QuotaReserved"):
                self.cluster.patch(JOBS, name, {"spec": {"suspend": True}})
                if not self.jobs[name].running():
                    self.reasons.setdefault(name, []).append(condition(item, "Evicted")["reason"])
                    self._set(item, {"QuotaReserved": False, "Admitted": False}, admission=None)
            elif holds(item, "QuotaReserved") and not holds(item, "Admitted") and checks[0]["state"] == "Ready":
                self._set(item, {"Admitted": True})
                self.cluster.patch(JOBS, name, {"spec": {"suspend": False}})
        for item in sorted((each for each in self._live() if not holds(each, "QuotaReserved")), key=_turn):
            used = sum(self._gpus(each) for each in self._live() if holds(each, "QuotaReserved"))
            if used + self._gpus(item) <= self.quota:
                self._reserve(item)
            elif not condition(item, "QuotaReserved"):
                self._set(item, {"QuotaReserved": False})

    def _gpus(self, item):
        asked = self.jobs[name_of(item)].workload
        return asked.gpus * sum(asked.stages)

    def _reserve(self, item):
        assigned = {"name": "main", "count": item["spec"]["podSets"][0]["count"], "flavors": {"cpu": "plain"}}
        pending = [{"name": fake_kueue.CHECK, "state": "Pending", "message": ""}]
        self._set(
            item,
            {"QuotaReserved": True, "Evicted": False},
            admission={"clusterQueue": "q", "podSetAssignments": [assigned]},
            admissionChecks=item.get("status", {}).get("admissionChecks", pending),
        )

    def _set(self, item, states, **status):
        now = {"lastTransitionTime": timestamps.timestamp(time.time())}
        changed = [
            {"message": kind} | condition(item, kind) | {"type": kind, "status": str(state)} | now
            for kind, state in states.items()
        ]
        others = [each for each in item.get("status", {}).get("conditions", ()) if each["type"] not in states]
        self.cluster.patch(WORKLOADS, name_of(item), {"status": status | {"conditions": others + changed}}, "status")


def _turn(item):
    evicted = condition(item, "Evicted")
    by_check = holds(item, "Evicted") and evicted["reason"] == "AdmissionCheck"
    return -item["spec"]["priority"], evicted["lastTransitionTime"] if by_check else item["metadata"][
        "creationTimestamp"
    ]


def run(play, nodes="aa", quota=32, **settings):
    async def behind_kueue(site):
        home = site.cluster.home
        await home.stop()
        await fake_kueue.install(home)
        await fake_kueue.set_without_capacity(home.api, None)
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(
                check_controller, "Controller", functools.partial(check_controller.Controller, clock=time.time)
            )
            await home.start(**settings)
            await play(Kueue(site, quota))

    sites.run(behind_kueue, nodes, **settings)
