"""Builds a case on the embedded server, and plays Kueue and the controllers of its job."""

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import orjson

from scheduler.common.apiserver import client, paths
from scheduler.controller.kueue import admission_check, workload_gang
from scheduler.core.model import names
from scheduler.inputs.workloads import operators, well_known
from scheduler.inputs.workloads.operators import jobsets, kubeflow, leader_worker_sets
from tests.endpoints.explain import questions
from tests.scenarios.agreement import cases
from tests.scenarios.agreement.cases import Case, Item
from tests.support import custom_resources, fake_kueue, live
from tests.support.cluster_nodes import nodes

NAME = "ring"
VERSIONS = {"Job": "batch/v1", "JobSet": "jobset.x-k8s.io/v1alpha2", "PyTorchJob": "kubeflow.org/v1"}
VERSIONS[leader_worker_sets.KIND] = "leaderworkerset.x-k8s.io/v1"
VOLCANO = "scheduling.volcano.sh/v1beta1"
CLAIMS = paths.of("v1", "persistentvolumeclaims", "default")
SETTLED_S = 4.0
"""Of virtual time."""


@dataclass(frozen=True)
class Verdict:
    starts: bool
    why: str = field(compare=False)


async def of(case: Case, folder: Path) -> dict[str, Verdict]:
    """Return what each path says. Where the check may have evicted, the planner gets a new cluster."""
    async with built(case, folder) as site:
        said = {"whatif": await site.whatif(), "check": await site.check()}
        if not (case.priority or case.quota):
            await site.delete_job()
            return said | {"planner": await site.planner()}
    async with built(case, folder) as site:
        return said | {"planner": await site.planner()}


@contextlib.asynccontextmanager
async def built(case: Case, folder: Path) -> AsyncIterator[Site]:
    async with live.cluster(folder, f"hgx-h100={cases.NODES}") as home:
        hosts, asker = await nodes(home), questions.Asker(questions.free_port())
        await _install(home, case)
        await _furnish(home, case, hosts)
        if case.quota:
            await home.add_tenant("earlier", 32)
            await home.add_tenant("guest", 0, borrow=32)
            await home.add_tenant("research", case.quota)
        await home.start(port=asker.port)
        for number, (node, template) in enumerate(case.running):
            pod = _pod(f"old-{number}", template)
            if case.quota:
                pod["metadata"]["labels"] = {names.TENANT: "earlier"} | pod["metadata"].get("labels", {})
            planned = "resourceClaims" in pod["spec"]
            place = {"nodeSelector": {cases.HOST: hosts[node]}} if planned else {"nodeName": hosts[node]}
            pod["spec"] |= {"tolerations": [cases.TAINT], **place}
            await home.create(pod)
            await home.bound(f"old-{number}")
        await asyncio.sleep(1)
        yield Site(case, home, asker)


def _definition(kind: str) -> Item:
    item = fake_kueue.definition(f"{kind.lower()}s", kind, "Namespaced")
    item["spec"]["group"], item["spec"]["versions"][0]["name"] = VERSIONS[kind].split("/")
    return item | {"metadata": {"name": f"{kind.lower()}s.{item['spec']['group']}"}}


async def _install(home: live.Cluster, case: Case) -> None:
    owners = [_definition(kind) for kind in ("JobSet", "PyTorchJob", leader_worker_sets.KIND) if kind == case.kind]
    others = (fake_kueue.definition(f"{kind.lower()}s", kind) for kind in ("AdmissionCheck", "ResourceFlavor"))
    for each in (*owners, fake_kueue.definition("workloads", "Workload", "Namespaced"), *others):
        await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), each)
    ours = {"controllerName": admission_check.CONTROLLER}
    await fake_kueue.create(home, "admissionchecks", "AdmissionCheck", fake_kueue.CHECK, ours)
    await fake_kueue.set_without_capacity(home.api, "retry")
    await fake_kueue.create(home, "resourceflavors", "ResourceFlavor", "plain", {"nodeLabels": case.flavor})
    if case.queue:
        await custom_resources.install(home, VOLCANO, "Queue", "Cluster")
        await custom_resources.install(home, VOLCANO, "PodGroup")
        await home.api.create(paths.of(VOLCANO, "queues"), {"metadata": {"name": "q"}, "status": {"state": case.queue}})
        group = {"metadata": {"name": NAME}, "spec": {"queue": "q"}}
        await home.api.create(paths.of(VOLCANO, "podgroups", "default"), group)
    if case.priority:
        high = {"metadata": {"name": "high"}, "value": 100, "preemptionPolicy": case.priority}
        await home.api.create(paths.of("scheduling.k8s.io/v1", "priorityclasses"), high)


async def _furnish(home: live.Cluster, case: Case, hosts: list[str]) -> None:
    for number, host in enumerate(hosts):
        labels = {cases.RACK: "ab"[number // 2], cases.POOL: case.pools[number]}
        node = {"metadata": {"labels": labels}, "spec": {"taints": [cases.TAINT] * (number in case.tainted)}}
        await home.api.patch(paths.of("v1", "nodes", "", host), node, client.MERGE)
        room = {"status": {"allocatable": {"cpu": "100", "memory": "1000Gi"}}}
        await home.api.patch(paths.of("v1", "nodes", "", host, "status"), room, client.MERGE)
    local = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), {"metadata": {"name": "disks"}, **local})
    await home.api.create(CLAIMS, {"metadata": {"name": "shared"}, "spec": cases.disk_claim()})
    for turn, (number, gib) in enumerate(case.disks):
        term = {"matchExpressions": [{"key": cases.HOST, "operator": "In", "values": [hosts[number]]}]}
        spec = {"capacity": {"storage": f"{gib}Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disks"}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        await home.api.create(paths.of("v1", "persistentvolumes"), {"metadata": {"name": f"d{turn}"}, "spec": spec})


def _pod(name: str, template: Item) -> Item:
    pod = {"apiVersion": "v1", "kind": "Pod", **copy.deepcopy(template)}
    pod["metadata"]["name"] = name
    pod["spec"]["schedulingGates"] = [{"name": names.GATE}] * ("resourceClaims" in pod["spec"])
    return pod


def _reference(item: Item, controller: bool = True) -> Item:
    named = {key: item["metadata"][key] for key in ("name", "uid")}
    return {"apiVersion": item["apiVersion"], "kind": item["kind"], "controller": controller, **named}


@dataclass(repr=False)
class Site:
    """A cluster in which the job of a case does not exist yet."""

    case: Case
    home: live.Cluster
    asker: questions.Asker

    async def whatif(self) -> Verdict:
        known = operators.registry()  # a queued PyTorchJob is an annotated gang, so its pods are asked about
        by_owner = self.case.kind in known.workloads and self.case.kind not in known.unwatched_jobs
        items = [self._owner(True)] if by_owner else list(self._pods(True, None))
        status, _, body = await self.asker.raw("/explain/whatif", orjson.dumps({"kind": "List", "items": items}))
        answer = orjson.loads(body)
        if status == 400:
            return Verdict(False, answer["detail"])
        gang = answer["gangs"][0]  # of a LeaderWorkerSet with late workers, the leader
        return Verdict(gang["fits"] or bool((gang["needsToGo"] or {}).get("allowed")), gang["text"])

    async def planner(self) -> Verdict:
        made = [await self._create(pod) for pod in self._first_pods(True, await self._create_owner(True))]
        wanted = {pod["metadata"]["name"] for pod in made if "resourceClaims" in pod["spec"]}
        await asyncio.sleep(SETTLED_S)
        said = (gang.status.message for key, gang in fake_kueue.shell(self.home).tracked.items() if NAME in key)
        enough = any if names.MIN_MEMBER in made[0]["metadata"]["annotations"] else all
        placed = await self.home.claims()
        return Verdict(enough(name in placed for name in wanted), "; ".join(said))

    async def admitted(self) -> set[str]:
        """Make the pods of an annotated job for which the check keeps devices; return those that get some."""
        for pod in self._pods(True, None):
            notes = pod["metadata"]["annotations"]
            notes |= {names.GANG_NAME: f"{self.case.kind.lower()}-{NAME}"} if names.ROLE in notes else {}
            await self._create(pod)
        await asyncio.sleep(SETTLED_S)
        return {name.removeprefix(f"{NAME}-") for name in await self.home.claims() if name.startswith(NAME)}

    async def check(self, made: int | None = None) -> Verdict:
        """Ask the check; of plain pods only the first are `made`, if that is given."""
        owner = await self._create_owner(False)
        owners, templates = [owner] if owner else [], {role: pod for role, (_, pod) in self.case.roles.items()}
        for pod in (
            self._first_pods(False, owner)[:made] if owner is None or self.case.kind == leader_worker_sets.KIND else ()
        ):
            pod["spec"]["schedulingGates"].append({"name": well_known.KUEUE_ADMISSION_GATE})
            owners.append(_reference(await self._create(pod), self.case.kind == "Pod"))
            templates[pod["metadata"]["annotations"][workload_gang.POD_SET]] = {"spec": pod["spec"]}
        await asyncio.sleep(1)
        counts = [{"name": role, "count": count} for role, (count, _) in self.case.roles.items()]
        sets = [each | {"template": templates[each["name"]]} for each in counts]
        spec = {"podSets": sets, "queueName": "q", "priority": 100 * bool(self.case.priority)}
        path = paths.of(fake_kueue.VERSION, "workloads", "default")
        metadata = {"name": NAME, "ownerReferences": owners, "annotations": {well_known.KUEUE_COMPONENT: "0"}}
        await self.home.api.create(path, {"metadata": metadata, "spec": spec})
        status = {
            "conditions": [{"type": "QuotaReserved", "status": "True"}],
            "admission": {"podSetAssignments": [each | {"flavors": {"cpu": "plain"}} for each in counts]},
            "admissionChecks": [{"name": fake_kueue.CHECK, "state": "Pending", "message": ""}],
        }
        await self.home.api.patch(f"{path}/{NAME}/status", {"status": status}, client.MERGE)

        async def answered() -> Verdict | None:
            await asyncio.sleep(1)
            [check] = (await self.home.api.get(f"{path}/{NAME}"))["status"]["admissionChecks"]
            assert check["state"] != "Rejected", check
            return None if check["state"] == "Pending" else Verdict(check["state"] == "Ready", check["message"])

        verdict: Verdict = await self.home.until(answered)
        return verdict

    async def delete_job(self) -> None:
        kind = self.case.kind
        owners = [(VERSIONS[kind], f"{kind.lower()}s")] if kind in VERSIONS else []
        for each in (
            (fake_kueue.VERSION, "workloads"),
            *owners,
            ("v1", "pods"),
            ("v1", "persistentvolumeclaims"),
        ):
            path = paths.of(*each, "default")
            for item in (await self.home.api.list(path))[0]:
                if (name := item["metadata"]["name"]).startswith(NAME):
                    await self.home.api.delete(f"{path}/{name}", grace_s=0)
        await asyncio.sleep(SETTLED_S)
        assert not any(NAME in each.gang.name for each in fake_kueue.shell(self.home).machine.placed_gangs)

    def _roles(self, admitted: bool) -> Iterator[tuple[str, int, Item]]:
        for role, (count, template) in self.case.roles.items():
            selector = template["spec"].get("nodeSelector", {}) | (self.case.flavor if admitted else {})
            yield role, count, template | {"spec": template["spec"] | {"nodeSelector": selector}}

    def _owner(self, admitted: bool) -> Item:
        kind = self.case.kind
        jobs = {
            role: {"parallelism": count, "completions": count, "completionMode": "Indexed", "template": template}
            for role, count, template in self._roles(admitted)
        }
        listed = [{"name": role, "replicas": 1, "template": {"spec": job}} for role, job in jobs.items()]
        spec = (jobs["main"] if kind == "Job" else {"replicatedJobs": listed}) | {"suspend": not admitted}
        if kind == leader_worker_sets.KIND:
            group = {"size": 1 + jobs["worker"]["parallelism"], "workerTemplate": jobs["worker"]["template"]}
            if jobs["leader"]["template"] != group["workerTemplate"]:
                group["leaderTemplate"] = jobs["leader"]["template"]
            spec = {
                "leaderWorkerTemplate": group,
                "startupPolicy": "LeaderReady" if self.case.late else "LeaderCreated",
            }
        return {"apiVersion": VERSIONS[kind], "kind": kind, "metadata": {"name": NAME}, "spec": spec}

    async def _create_owner(self, admitted: bool) -> Item | None:
        kind = self.case.kind
        if kind not in VERSIONS:
            return None
        path = paths.of(VERSIONS[kind], f"{kind.lower()}s", "default")
        return _reference(await self.home.api.create(path, self._owner(admitted)))

    def _first_pods(self, admitted: bool, owner: Item | None) -> list[Item]:
        """Return the pods that are made before any runs."""
        return list(self._pods(admitted, owner))[: 1 if self.case.late else None]

    def _pods(self, admitted: bool, owner: Item | None) -> Iterator[Item]:
        for role, count, template in self._roles(admitted):
            for index in range(count):
                pod = _pod(f"{NAME}-{role}-{index}", template)
                self._mark(pod["metadata"], role, index, owner)
                yield pod

    def _mark(self, metadata: Item, role: str, index: int, owner: Item | None) -> None:
        """Write into a pod what its controller and Kueue do."""
        kind, labels, notes = self.case.kind, metadata["labels"], metadata["annotations"]
        size = sum(count for count, _ in self.case.roles.values())
        labels[cases.OWN_LABEL[kind]], notes[workload_gang.POD_SET] = NAME, role
        if owner and kind in ("Job", "JobSet"):
            labels[well_known.COMPLETION_INDEX], metadata["ownerReferences"] = str(index), [owner]
        if owner and kind == "JobSet":
            labels |= {jobsets.UID: owner["uid"], jobsets.REPLICATED_JOB: role, jobsets.JOB_INDEX: "0"}
            labels |= {jobsets.ATTEMPT: "0", cases.JOB_NAME: f"{NAME}-{role}-0"}
        if kind == leader_worker_sets.KIND:
            labels |= {
                leader_worker_sets.NAME: NAME,
                leader_worker_sets.GROUP_INDEX: "0",
                leader_worker_sets.WORKER_INDEX: str(index + (role == "worker")),
            }
        if kind == "group":
            labels[well_known.KUEUE_GROUP], notes[well_known.KUEUE_TOTAL] = NAME, str(size)
        if kind == "PyTorchJob" and role != "driver" and names.GANG_NAME not in notes:
            labels[kubeflow.REPLICA_TYPE] = role
            size -= "driver" in self.case.roles
            notes |= {names.GANG_NAME: NAME, names.GANG_SIZE: str(size), names.ROLE: role}

    async def _create(self, pod: Item) -> Item:
        if "priorityClassName" in pod["spec"]:
            pod["spec"] |= {"priority": 100, "preemptionPolicy": self.case.priority}
        made: Item = await self.home.api.create(paths.of("v1", "pods", "default"), pod)
        owner = {"apiVersion": "v1", "kind": "Pod", "controller": True}
        owner |= {key: made["metadata"][key] for key in ("name", "uid")}
        for volume in (each for each in pod["spec"].get("volumes", ()) if "ephemeral" in each):
            named = {"metadata": {"name": f"{pod['metadata']['name']}-{volume['name']}", "ownerReferences": [owner]}}
            await self.home.api.create(CLAIMS, volume["ephemeral"]["volumeClaimTemplate"] | named)
        return made
