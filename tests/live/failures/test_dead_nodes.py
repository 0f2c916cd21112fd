"""Jobs of every kind run again after one of their four nodes dies, with Kubernetes' own timeouts and the real operators.

Each job has a rack of five nodes, once on the device plugin and once with DRA claims. Each rack is a zone, because
Kubernetes taints only one node of a zone in ten seconds. All jobs lose a node at once, so that they share one wait.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, replace

import pytest
import yaml

from scheduler.common.apiserver import client, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, doomed, queues, sites, teams, witness, work
from tests.support import operator_manifests
from tests.testbed import build, clusters, fixtures
from tests.testbed.controllers import jobset, operators
from tests.testbed.fleet import create, presets

RANKS = 4
RECOVERY_S = 120.0
TRAINER = "trainer.kubeflow.org/v1alpha1"
LEASES = paths.of("coordination.k8s.io/v1", "leases", "kube-node-lease")
IGNORING = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}
CONSENT = {names.SAFE_TO_FORCE_DELETE: "true"}


def indexed(pod: JsonDict, **more: object) -> JsonDict:
    return work.job_spec(RANKS) | {"template": {"spec": pod | {"restartPolicy": "Never"}}} | more


def job(name: str, pod: JsonDict) -> list[JsonDict]:
    return [work.job(name, RANKS) | {"spec": indexed(pod, backoffLimit=24, podFailurePolicy=IGNORING)}]


def queued_job(name: str, pod: JsonDict) -> list[JsonDict]:
    return [item | {"metadata": item["metadata"] | {"labels": queues.QUEUED}} for item in job(name, pod)]


def jobset_without_retries(name: str, pod: JsonDict) -> list[JsonDict]:
    return [work.jobset(name, {"workers": indexed(pod, backoffLimit=0)})]


def restarting_jobset(name: str, pod: JsonDict) -> list[JsonDict]:
    return [work.jobset(name, {"workers": indexed(pod, backoffLimit=0)}, failurePolicy={"maxRestarts": 1})]


def pytorch_job(name: str, pod: JsonDict) -> list[JsonDict]:
    item = operator_manifests.pytorch_job(name, RANKS - 1)
    for replicas in item["spec"]["pytorchReplicaSpecs"].values():
        replicas["template"] = {"spec": pod}
    return [item]


def train_job(name: str, pod: JsonDict) -> list[JsonDict]:
    """Return Trainer's own runtime for PyTorch with another pod, and a TrainJob that uses it."""
    folder = build.operators_program().parent / "trainer/manifests/base/runtimes"
    runtime = yaml.safe_load((folder / "torch_distributed.yaml").read_text())
    [node] = runtime["spec"]["template"]["spec"]["replicatedJobs"]
    node["template"]["spec"]["template"] = {"spec": pod | {"containers": [pod["containers"][0] | {"name": "node"}]}}
    spec = {"runtimeRef": {"name": name, "kind": "TrainingRuntime"}, "trainer": {"numNodes": RANKS}}
    return [
        runtime | {"kind": "TrainingRuntime", "metadata": runtime["metadata"] | {"name": name}},
        {"apiVersion": TRAINER, "kind": "TrainJob", "metadata": {"name": name}, "spec": spec},
    ]


@dataclass(frozen=True)
class Case:
    """A workload in its rack. If its ranks `crash`, the surviving pods fail as soon as the node dies."""

    name: str
    make: Callable[[str, JsonDict], list[JsonDict]]
    crash: bool = False
    rack: str = ""
    has_claims: bool = False

    def pod(self, **selector: str) -> JsonDict:
        spec = work.spec() if self.has_claims else operator_manifests.template(8)["spec"]
        spec["containers"][0]["name"] = "pytorch"
        return spec | {"nodeSelector": {work.RACK: self.rack} | selector}


KINDS = (
    Case("job", job, crash=True),
    Case("jobset", jobset_without_retries),
    Case("restarting", restarting_jobset, crash=True),
    Case("pytorch", pytorch_job),
    Case("trainjob", train_job),
)
ON_CLAIMS = [replace(kind, has_claims=True) for kind in KINDS]
ON_PLUGIN = [*KINDS, Case("queued", queued_job, crash=True)]
FLEETS = (
    presets.Fleet("dra", presets.blocks(1, len(ON_CLAIMS), "hgx-h100", RANKS + 1)),
    presets.Fleet("plugin", presets.blocks(1, len(ON_PLUGIN), "hgx-h100", RANKS + 1), presets.DEVICE_PLUGIN),
)
CASES = [
    replace(kind, name=f"{fleet.name}-{kind.name}-gang", rack=rack)
    for fleet, kinds in zip(FLEETS, (ON_CLAIMS, ON_PLUGIN), strict=True)
    for kind, rack in zip(kinds, sorted({member.rack for member in fleet.members()}), strict=True)
]


async def add_plugin_nodes_and_zones(site: sites.Site) -> None:
    async with await client.Client.connect(site.home.kubeconfig) as api:
        await create.create(api, FLEETS[1], site.home.kubernetes.minor)
        for member in (member for fleet in FLEETS for member in fleet.members()):
            labels = {"topology.kubernetes.io/zone": member.rack}
            await api.patch(paths.of("v1", "nodes", "", member.name), {"metadata": {"labels": labels}})


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version)).start() as home:
        made = sites.of(home, FLEETS[0])
        made.start(())
        asyncio.run(add_plugin_nodes_and_zones(made))
        jobset.start(home)
        for name in ("training-operator", "trainer"):
            operators.start(name, home)
        queues.start_kueue(made, "", ("batch/job",))
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def team(site: sites.Site) -> AsyncIterator[teams.Team]:
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened
        for version, plural in ((TRAINER, "trainjobs"), ("kubeflow.org/v1", "pytorchjobs")):
            await api.delete(opened.path(version, plural), propagation="Background")


def running(pods: list[JsonDict], case: Case) -> list[JsonDict]:
    own = (pod for pod in pods if pod["metadata"]["name"].startswith(case.name) and teams.alive(pod))
    return [pod for pod in own if pod["status"]["phase"] == "Running"]


def consenting(item: JsonDict) -> JsonDict:
    """Annotate a workload. A TrainJob's JobSet gets its annotations from the runtime."""
    annotated = item["spec"]["template"] if item["kind"] == "TrainingRuntime" else item
    metadata = annotated.setdefault("metadata", {})
    metadata["annotations"] = metadata.get("annotations", {}) | CONSENT
    return item


async def start_all(team: teams.Team) -> dict[Case, list[JsonDict]]:
    await queues.create(team, 8 * RANKS)
    for case in CASES:
        await team.apply(*map(consenting, case.make(case.name, case.pod())))

    async def all_run() -> dict[Case, list[JsonDict]]:
        pods = await team.pods()
        found = {case: running(pods, case) for case in CASES}
        return found if all(len(own) == RANKS for own in found.values()) else {}

    return await team.until(all_run, doomed.PATIENCE_S)


async def set_kubelet(team: teams.Team, node: str, runs: bool) -> None:
    """Take a node's Lease from kwok, which then ignores the node and its pods, or let kwok acquire it again."""
    lease = {"holderIdentity": "nobody", "leaseDurationSeconds": 1 if runs else 3600}
    last_heartbeat = {} if runs else {"renewTime": timestamps.micro_timestamp()}
    await team.api.patch(f"{LEASES}/{node}", {"spec": lease | last_heartbeat})


async def kill_a_node(team: teams.Team, case: Case, pods: list[JsonDict]) -> str:
    lost, *survivors = pods
    await set_kubelet(team, lost["spec"]["nodeName"], False)
    for pod in survivors if case.crash else ():
        await team.api.patch(
            team.path("v1", "pods", pod["metadata"]["name"], "status"), {"status": {"phase": "Failed"}}
        )
    return lost["spec"]["nodeName"]


async def kill_the_leader_during_a_removal(team: teams.Team) -> set[str]:
    """Let the leader die after it has removed the first finalizer. The next one waits for the Lease to expire.

    Return the nodes that still have pods. For a pod that is gone already, the leader may have died before sending the Event.
    """
    doom = doomed.Doom(team, "pod-untracked", ())
    doom.start()
    await doom.died(lease_expires=True)
    nodes = {pod["spec"].get("nodeName") for pod in await team.pods()}
    doomed.run(team.site, (), ready=False)
    return nodes


async def recovery_times(team: teams.Team, dead: dict[Case, str]) -> dict[str, int]:
    """Wait until all jobs run without their dead nodes, and return the seconds since each node's last heartbeat."""
    leases, _ = await team.api.list(LEASES)
    heartbeats = {each["metadata"]["name"]: timestamps.seconds(each["spec"]["renewTime"]) for each in leases}
    seconds: dict[str, int] = {}

    async def all_run() -> bool:
        pods = await team.pods()
        for case, node in dead.items():
            nodes = [pod["spec"]["nodeName"] for pod in running(pods, case)]
            if len(nodes) == RANKS and node not in nodes:
                seconds.setdefault(case.name, round(time.time() - heartbeats[node]))
        return len(seconds) == len(dead)

    await team.until(all_run, RECOVERY_S)
    return seconds


async def use_returned_nodes(team: teams.Team, dead: dict[Case, str]) -> None:
    for number, (case, node) in enumerate(dead.items()):
        await set_kubelet(team, node, True)
        await team.create([work.pod(f"next-{number}") | {"spec": case.pod()}])
    pods = await team.bound(len(CASES) * (RANKS + 1), doomed.PATIENCE_S)
    assert len({pod["spec"]["nodeName"] for pod in pods.values()}) == len(pods)
    assert [pods[f"next-{number}"]["spec"]["nodeName"] for number in range(len(dead))] == list(dead.values())


@pytest.mark.parametrize("kills_leader", [False, True])
async def test_every_kind_of_job_runs_again_and_the_returned_nodes_are_used_once(team, kills_leader):
    async with witness.Witness.watching(team.api, team.name, defaultdict(lambda: 1)) as seen:
        started = await start_all(team)
        dead = {case: await kill_a_node(team, case, pods) for case, pods in started.items()}
        reported = set(dead.values())
        if kills_leader:
            reported &= await kill_the_leader_during_a_removal(team)
        print("seconds from the last heartbeat until all ranks run:", await recovery_times(team, dead))

        for item in await team.list(work.BATCH, "jobs"):
            crashed = RANKS - 1 if "podFailurePolicy" in item["spec"] else 0
            assert item["status"].get("failed", 0) == crashed, item["metadata"]["name"]

        async def all_are_named() -> bool:
            notes = " ".join(await team.event_notes("PodsReplaced"))
            return all(f"node {node} is unreachable" in notes for node in reported)

        await team.until(all_are_named)
        await use_returned_nodes(team, dead)
    # The witness's other rules expect a claim on every pod.
    assert seen.seen and not [fault for fault in seen.faults() if "in two claims" in fault]
