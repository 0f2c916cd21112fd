"""The scheduler at work with the rights of deploy/ and no others: each call is allowed, and each right is used.

The API server itself tells, in its audit log, what the account asked and whether that was allowed.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from scheduler.common import faultpoint
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents import registry
from scheduler.core.model import names
from scheduler.inputs.workloads import operators
from scheduler.programs.service.replica import run_time_records, saved_state
from tests.live import sites, teams, work
from tests.patience import patient
from tests.testbed import audit, clusters, fixtures
from tests.testbed.controllers import kueue, manifests

pytestmark = [pytest.mark.slow, pytest.mark.testbed, pytest.mark.xdist_group("privilege")]

USER = f"system:serviceaccount:{sites.SPACE}:{sites.NAME}"
FOREIGN = (
    ("JobSet", "jobsets", "jobset.x-k8s.io", "v1alpha2"),
    ("LeaderWorkerSet", "leaderworkersets", "leaderworkerset.x-k8s.io", "v1"),
    ("PodGroup", "podgroups", "scheduling.x-k8s.io", "v1alpha1"),
    ("PodGroup", "podgroups", "scheduling.sigs.k8s.io", "v1alpha1"),
    ("PodGroup", "podgroups", "scheduling.volcano.sh", "v1beta1"),
    ("Queue", "queues", "scheduling.volcano.sh", "v1beta1"),
    ("ClusterNetworkTopology", "clusternetworktopologies", "scheduling.koordinator.sh", "v1alpha1"),
    ("HyperNode", "hypernodes", "topology.volcano.sh", "v1alpha1"),
    ("PodGroup", "podgroups", "scheduling.run.ai", "v2alpha2"),
    ("Topology", "topologies", "kai.scheduler", "v1alpha1"),
    ("MPIJob", "mpijobs", "kubeflow.org", "v2beta1"),
    *(
        (f"{kind}Job", f"{kind.lower()}jobs", "kubeflow.org", "v1")
        for kind in ("PyTorch", "TF", "JAX", "XGBoost", "Paddle")
    ),
    ("RayCluster", "rayclusters", "ray.io", "v1"),
    ("PodGang", "podgangs", "scheduler.grove.io", "v1alpha1"),
    ("RayJob", "rayjobs", "ray.io", "v1"),
    ("TrainJob", "trainjobs", "trainer.kubeflow.org", "v1alpha1"),
    ("InferencePool", "inferencepools", "inference.networking.k8s.io", "v1"),
    ("SandboxWarmPool", "sandboxwarmpools", "extensions.agents.x-k8s.io", "v1beta1"),
    ("NodeResourceTopology", "noderesourcetopologies", "topology.node.k8s.io", "v1alpha2"),
)
"""Kinds of which only the right to watch them matters here."""

SPECS = {
    "Reservation": {"maintenance": True, "domains": ["cluster"], "start": "2099-01-01T00:00:00Z", "duration": "1h"},
    "QueueStop": {"cluster": True},
}
"""For kinds without an example, and for examples that the webhook would refuse in this cluster."""

SYNTHETIC = "resourceclaims/binding"
"""No request: the server asks for this right when an allocation is written. See the last test."""

type Right = tuple[str, str, str]
"""Group, resource, verb."""

ORPHANS = ("muster.dev", "priorityoverrides", "delete")
"""The leader uses this right only after ten minutes, so a scenario tests that in virtual time."""


def crd(kind: str, plural: str, group: str, version: str) -> dict[str, Any]:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural, "singular": kind.lower(), "listKind": f"{kind}List"},
        "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
    }
    notes = {"api-approved.kubernetes.io": "unapproved, test"}
    metadata = {"name": f"{plural}.{group}", "annotations": notes}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": spec,
    }


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version, audited=USER)).start() as home:
        asyncio.run(install(home, [crd(*kind) for kind in FOREIGN]))
        made = sites.of(home)
        made.start(("kueue",))
        made.stop_muster()
        made.start_muster("--preempt", "execute", "--policy", "scheduler/inputs/policies/muster.yaml")
        yield made


async def install(home: clusters.Cluster, items: list[JsonDict]) -> None:
    async with await client.Client.connect(home.kubeconfig) as api:
        await manifests.apply(api, items)


@pytest.fixture
async def team(site: sites.Site) -> AsyncIterator[teams.Team]:
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened


async def test_every_call_is_allowed_and_every_right_is_used(team: teams.Team) -> None:
    try:
        await placed_by_kueue(team)
        await completed(team)
        await timed_out(team)
        await killed_half_way(team)
        await evicted(team)
        await documents_accepted(team)
        await team.empty()
        await team.until(lambda: run_times_written(team), within_s=saved_state.REST_S + 30)
        await team.until(lambda: webhook_secrets_added(team))
    finally:  # a step that failed most likely lacked a right: that is what has to be told
        calls = list(_audit(team).calls())
        assert not (denied := [call for call in calls if refused(call)]), denied[:3]
    asked = {(call.group, call.resource, call.verb) for call in calls}
    unused = {right for right in rights("rbac.yaml", "kueue.yaml") - asked if right[1] != SYNTHETIC}
    # Jobs of these kinds fail by the same requests as a Job, but their operators do not run here.
    failing = (each for each in operators.registry().stores.values() if each.failure and each.group != "batch")
    of_operators = {(each.group, f"{each.plural}/status", verb) for each in failing for verb in ("get", "patch")}
    assert unused == not_here(team.site) | of_operators | {ORPHANS}
    assert {call.namespace for call in calls if call.resource == "leases"} == {sites.SPACE}


async def documents_accepted(team: teams.Team) -> None:
    """An example of each kind of document gets its status."""
    examples = [item for path in sorted((sites.DEPLOY / "examples").iterdir()) for item in sites.manifest(str(path))]
    job = await team.api.create(team.path(work.BATCH, "jobs"), work.job("steered", 1))
    target = {"apiVersion": work.BATCH, "kind": "Job"} | {
        key: job["metadata"][key] for key in ("namespace", "name", "uid")
    }
    specs = SPECS | {"PriorityOverride": {"workload": target, "priority": 1}}
    for kind, resource in registry.RESOURCES.items():
        bare = {"apiVersion": names.API_VERSION, "kind": kind.name, "metadata": {"name": "example"}}
        item = next((item for item in examples if item["kind"] == kind.name), bare)
        path = resource.path(item["metadata"]["name"])
        await team.api.create(resource.path(), item | {"spec": specs.get(kind.name) or item["spec"]})

        async def has_status(path: str = path) -> bool:
            return "status" in await team.api.get(path)

        await team.until(has_status)
        await team.api.delete(path)


async def webhook_secrets_added(team: teams.Team) -> bool:
    return any(
        (call.resource, call.verb) == ("mutatingwebhookconfigurations", "patch") for call in _audit(team).calls()
    )


async def run_times_written(team: teams.Team) -> bool:
    """Return whether the leader has noted how long gangs ran, which it does once a minute."""
    item = await team.api.get(paths.of("v1", "configmaps", sites.SPACE, saved_state.NAME))
    return run_time_records.RUNS.key in (item.get("data") or {})


def refused(call: audit.Call) -> bool:
    """Return whether a right was missing; an Event for a namespace that is being deleted is refused whatever they are."""
    return not call.allowed or (call.code == 403 and call.resource != "events")


def _audit(team: teams.Team) -> audit.Audit:
    log = team.site.home.control.audit
    assert log is not None
    return log


def not_here(site: sites.Site) -> set[Right]:
    """Return the rights for kinds that this version does not serve, which can be listed in vain only."""
    if site.tainted:
        return set()
    groups = {("scheduling.k8s.io", plural, "watch") for plural in ("podgroups", "compositepodgroups")}
    return {("resource.k8s.io", "devicetaintrules", "watch"), *groups}


def rights(*files: str) -> set[Right]:
    """Return what the account may do, by the roles that are bound to it."""
    items = [item for file in files for item in sites.manifest(file)]
    bound = {item["roleRef"]["name"] for item in items if item["kind"].endswith("Binding")}
    rules = [rule for item in items if item["metadata"]["name"] in bound for rule in item.get("rules", ())]
    return {
        (group, resource, verb)
        for rule in rules
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
    }


async def placed_by_kueue(team: teams.Team) -> None:
    """A Job waits for our check, and its pods come to the devices that were kept for it."""
    quota: dict[str, str | int] = {"cpu": 64, "memory": "64Gi", "muster.dev/gpu": 64}
    queue = [kueue.flavor(team.name), kueue.cluster_queue_of(team.name, quota, "muster-placement")]
    await manifests.apply(team.api, [*queue, kueue.local_queue(team.name, "main", team.name)])
    await team.apply(work.job("train", 2, labels={work.QUEUE_LABEL: "main"}))
    await team.bound(2)
    await team.phase("job-train", "Running")
    # Anew in the same place: what is told of the Job is told a second time.
    for name in await team.bound(2):
        await team.api.delete(team.path("v1", "pods", name), grace_s=0)
    await team.until(lambda: repeated(team, "GangPlanned"))
    await team.bound(2)
    await team.empty()


async def completed(team: teams.Team) -> None:
    """A Job completes and stays, so Muster deletes its record: where the owner goes, the garbage collector may be first."""
    await team.apply(work.job("done", 2))
    pods = await team.bound(2)
    await team.phase("job-done", "Running")

    async def run() -> bool:
        return all(pod["status"].get("phase") == "Running" for pod in await team.pods())

    async def forgotten() -> bool:
        return await team.placement("job-done") is None

    await team.until(run)
    for name in pods:
        await team.api.patch(team.path("v1", "pods", name, "status"), {"status": {"phase": "Succeeded"}})
    await team.until(forgotten)
    await team.empty()


async def timed_out(team: teams.Team) -> None:
    """A Job fails at its time limit."""
    await team.apply(work.job("long", 2, notes={names.TIME_LIMIT: "3s"}))

    async def failed() -> bool:
        conditions = (await team.get(work.BATCH, "jobs", "long"))["status"].get("conditions", ())
        return any(each.get("reason") == "TimeLimitExceeded" for each in conditions)

    await team.until(failed)
    await team.empty()


async def repeated(team: teams.Team, reason: str) -> bool:
    """Return whether an Event was lengthened to a series."""
    recorded = await team.list("events.k8s.io/v1", "events")
    return any(event["reason"] == reason and event.get("series") for event in recorded)


async def killed_half_way(team: teams.Team) -> None:
    """A scheduler dies while it writes a plan; the next one takes it back, since a pod is gone, and places the rest.

    The pods have the gate from the start, since nobody answers the webhook, and an affinity, to which the pin is added.
    """
    team.site.stop_muster()
    notes = {names.GANG_NAME: "left", names.GANG_SIZE: "3"}
    terms = [{"matchExpressions": [{"key": work.RACK, "operator": "Exists"}]}]
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    gated = {"schedulingGates": [{"name": names.GATE}], "affinity": affinity}
    members = [work.pod(f"left-{i}", notes=notes, **gated) for i in range(4)]
    process = await asyncio.create_subprocess_exec(
        *team.site.argv("--preempt", "execute"),
        env=os.environ | {faultpoint.VARIABLE: "claim-allocated:2"},
        cwd=sites.ROOT,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        await team.create(members[:3])
        async with asyncio.timeout(patient(60)):
            assert await process.wait() == -signal.SIGKILL
    finally:
        if process.returncode is None:
            process.kill()
    await team.api.delete(team.path("v1", "pods", "left-1"), grace_s=0)
    team.site.start_muster("--preempt", "execute")
    await team.create(members[3:])
    await team.bound(3, within_s=60)  # the Lease of a dead leader lasts 15 s


async def evicted(team: teams.Team) -> None:
    """A gang of higher priority takes the place of all others, against a budget that allows no eviction."""
    budget = {"selector": {}, "minAvailable": 100}
    body = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "all"}, "spec": budget}
    await team.api.create(team.path("policy/v1", "poddisruptionbudgets"), body)
    for name, value in (("low", 1), ("high", 1000)):
        body = {
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": f"{team.name}-{name}"},
        }
        await team.api.create(paths.of("scheduling.k8s.io/v1", "priorityclasses"), body | {"value": value})
    high = [pod | {"spec": pod["spec"] | {"priorityClassName": f"{team.name}-high"}} for pod in work.gang("urgent", 8)]
    await team.create(high)
    await team.bound(8, within_s=60)


async def test_the_right_to_bind_claims_is_asked_for_when_devices_are_given(team: teams.Team) -> None:
    """From 1.36; without it not one gang would start, and no request shows it."""
    if not team.site.tainted:
        pytest.skip("asked for from 1.36")
    spec = {"devices": {"requests": [{"name": "gpus", "exactly": {"deviceClassName": "gpu.muster.dev"}}]}}
    body = {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": "probe"}, "spec": spec}
    claim = await team.api.create(team.path(paths.RESOURCE, "resourceclaims"), body)
    row = {"request": "gpus", "driver": "gpu.muster.dev", "pool": "nowhere", "device": "gpu-0"}
    claim["status"] = {"allocation": {"devices": {"results": [row]}}}
    path = team.path(paths.RESOURCE, "resourceclaims", "probe", "status")
    try:
        async with await client.Client.connect(team.site.home.folder / f"{sites.NAME}.kubeconfig") as account:
            await account.replace(path, claim, dryRun="All")
            async with without_binding(team.api):
                assert SYNTHETIC in await team.until(lambda: refusal(account, path, claim))
    finally:
        await team.api.delete(team.path(paths.RESOURCE, "resourceclaims", "probe"))


@contextlib.asynccontextmanager
async def without_binding(api: client.Client) -> AsyncIterator[None]:
    """Take the right away for a while."""
    role = paths.of("rbac.authorization.k8s.io/v1", "clusterroles", "", sites.NAME)
    rules = (await api.get(role))["rules"]
    less = [
        rule | {"resources": [resource for resource in rule["resources"] if resource != SYNTHETIC]} for rule in rules
    ]
    await api.patch(role, {"rules": less})
    try:
        yield
    finally:
        await api.patch(role, {"rules": rules})


async def refusal(account: client.Client, path: str, claim: dict[str, Any]) -> str:
    """Return why an allocation can't be written; "" where it can, as some moments after a change of roles."""
    try:
        await account.replace(path, claim, dryRun="All")
    except errors.ApiError as error:
        if error.status != 422:  # the server looks at this right while it validates
            raise
        return str(error)
    return ""
