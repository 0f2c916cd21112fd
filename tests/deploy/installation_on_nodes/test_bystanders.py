"""Muster comes to a cluster in use, and goes again: nothing that was not handed over differs from a run without it.

The tests are the steps of one story and run in their order. After each, everything that has happened so far is checked.
Each tier can run alone. The last two steps need the handover before them.
"""

import contextlib
import json
from collections.abc import Iterator
from concurrent import futures
from dataclasses import dataclass, replace

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import bystanders, gangs, hardware, history, installations, manuals
from tests.deploy.installation_on_nodes.bystanders import (
    DEPLOY_PLUGIN,
    NVIDIA,
    NVIDIA_NODES,
    PLUGIN_NODE,
    SPACES,
    listed,
)
from tests.deploy.installation_on_nodes.conftest import TAGS, Site
from tests.deploy.installation_on_nodes.installations import CHART, TIMEOUT
from tests.driver.hardware import machine
from tests.support import live
from tests.testbed import build, clusters

pytestmark = [
    pytest.mark.testbed,
    pytest.mark.installation,
    pytest.mark.timeout(3600),
    pytest.mark.xdist_group("installation"),
]

OURS, FREE_NODE = "gpu.muster.dev", "real-1"
ADOPT = "muster.dev/adopt-mig-instances"


@dataclass(slots=True)
class Story:
    """The cluster in use, what happened in it, and how it was before Muster came.

    Attributes
    ----------
    nodes : dict
        What `configured` said of each node that is not Muster's.
    gpus : list of Gpu
        Those of the plugin's node.
    pods : set of str
        What `shape` said of the bystanders' pods.
    owned : set of str
        The nodes whose devices of NVIDIA's driver were handed over.
    """

    site: Site
    others: bystanders.Bystanders
    seen: history.History
    nodes: dict[str, JsonDict]
    gpus: list[hardware.Gpu]
    pods: set[str]
    owned: set[str]

    def harm(self) -> Iterator[str]:
        """Yield what has differed from a cluster without Muster at some moment."""
        yield from self.seen.allocations().conflicts()
        if (now := hardware.gpus(hardware.nvml_state(self.site.home, PLUGIN_NODE))) != self.gpus:
            yield f"the GPUs of {PLUGIN_NODE} are {now}, and were {self.gpus}"
        for kind in ("pods", "resourceclaims", "events"):
            # Field managers, gates, requests, labels, annotations and the sources of Events all bear the name.
            for item in filter(is_bystander, self.seen.of(kind)):
                if "muster" in (text := json.dumps(item)).lower():
                    yield f"Muster has written {text}"
        for changed in {shape(pod) for pod in filter(is_bystander, self.seen.of("pods"))} - self.pods:
            yield f"without Muster no pod was like {changed}"
        for node in self.seen.of("nodes"):
            if (name := node["metadata"]["name"]) in self.nodes and configured(node) != self.nodes[name]:
                yield f"node {name} is {configured(node)}, and was {self.nodes[name]}"
        for item in self.seen.of("resourceslices"):
            spec = item["spec"]
            if spec["driver"] == OURS and spec.get("nodeName") in self.nodes and spec.get("devices"):
                yield f"Muster has published devices of {spec['nodeName']}"
        for node in tainted(self.seen.of("devicetaintrules")) - self.owned:
            yield f"NVIDIA's devices of {node} were tainted"
        if self.site.home.kubectl("get", "crd", "gangplacements.muster.dev", "--ignore-not-found"):
            for record in filter(is_bystander, listed(self.site.home, "gangplacements", "-A")):
                yield f"there is a GangPlacement {record['metadata']['name']}"

    def events(self, reason: str) -> list[str]:
        """Return the messages of the driver's Events about the plugin's node."""
        found = {item["metadata"]["uid"]: item for item in self.seen.of("events") if item["reason"] == reason}
        return [item["message"] for item in found.values() if item["involvedObject"]["name"] == PLUGIN_NODE]


def is_bystander(item: JsonDict) -> bool:
    return item["metadata"]["namespace"] in SPACES


def shape(pod: JsonDict) -> str:
    """Return what is the same in all pods of a workload."""
    keys = {part: sorted(pod["metadata"].get(part, ())) for part in ("labels", "annotations")}
    return json.dumps(pod["spec"] | keys | {"nodeName": ""}, sort_keys=True)


def configured(node: JsonDict) -> JsonDict:
    """Return the settings of a node, without the label that the administrator changes, and Muster's field managers."""
    metadata = node["metadata"]
    labels = {key: value for key, value in metadata["labels"].items() if key != DEPLOY_PLUGIN}
    writers = {entry["manager"] for entry in metadata["managedFields"] if "muster" in entry["manager"]}
    return {"spec": node["spec"], "labels": labels, "notes": metadata["annotations"], "writers": writers}


def tainted(rules: list[JsonDict]) -> set[str]:
    """Return the nodes on which these DeviceTaintRules select devices of NVIDIA's driver."""
    selectors = [rule["spec"]["deviceSelector"] for rule in rules]
    return {
        node
        for node in NVIDIA_NODES
        if any(each.get("driver", NVIDIA) == NVIDIA and each.get("pool", node) == node for each in selectors)
    }


def published(home: clusters.Cluster) -> set[str]:
    """Return the nodes whose devices Muster's driver publishes."""
    slices = listed(home, "resourceslices", f"--field-selector=spec.driver={OURS}")
    return {item["spec"]["nodeName"] for item in slices if item["spec"].get("devices")}


def leader(home: clusters.Cluster) -> str:
    """Return the running pod that holds the scheduler's Lease, if one does."""
    fields = "--ignore-not-found", "-o", "jsonpath={.spec.holderIdentity}"
    holder = home.kubectl("-n", SPACE, "get", "lease", "muster-scheduler", *fields)
    pods = listed(home, "pods", "-n", SPACE, "--field-selector=status.phase=Running")
    return next((pod["metadata"]["name"] for pod in pods if pod["metadata"]["name"] in holder), "")


def scale(home: clusters.Cluster, replicas: int) -> None:
    home.kubectl("-n", SPACE, "scale", "deployment", "muster-scheduler", f"--replicas={replicas}")


@pytest.fixture(scope="module")
def story(site: Site) -> Iterator[Story]:
    """The cluster in use, after the same churn without Muster."""
    home = site.home
    site.outside.submit(build.binary, "kwok").result()
    with contextlib.ExitStack() as stack:
        others = stack.enter_context(bystanders.present(home))
        stack.callback(home.kubectl, "label", "node", PLUGIN_NODE, f"{DEPLOY_PLUGIN}-")
        stack.callback(home.kubectl, "annotate", "node", PLUGIN_NODE, f"{ADOPT}-")
        stack.callback(installations.remove_muster, home)
        home.kubectl("label", "node", PLUGIN_NODE, f"{DEPLOY_PLUGIN}=true")
        seen = stack.enter_context(history.recorded(home))
        others.churn()
        nodes = {node["metadata"]["name"]: configured(node) for node in listed(home, "nodes")}
        del nodes[FREE_NODE]
        gpus = hardware.gpus(hardware.nvml_state(home, PLUGIN_NODE))
        yield Story(site, others, seen, nodes, gpus, set(map(shape, filter(is_bystander, seen.of("pods")))), set())


@pytest.fixture
def home(story: Story) -> Iterator[clusters.Cluster]:
    """The cluster; the step must leave the bystanders unharmed."""
    yield story.site.home
    story.others.settle()
    harm = list(dict.fromkeys(story.harm()))
    assert not harm, "\n".join(harm[:5])


@pytest.fixture(scope="module")
def installed(story: Story) -> Iterator[None]:
    """Install Muster and start the first gang, with the commands of the installation guide."""
    home = story.site.home
    for command in story.site.installing:
        manuals.run(command, home)
    gangs.until("the first gang runs", lambda: gangs.running(home, "first-gang"))
    yield
    if not helm(home, "list", "--short").strip():  # the kubelet needs the driver to release the first gang's GPUs
        values = f"image.registry={story.site.registry},scheduler.replicas=1"
        helm(home, "install", "muster", CHART, "--set", values, "--wait", *TIMEOUT)


def test_doctor_names_the_other_owners_before_the_installation(home: clusters.Cluster) -> None:
    said = installations.kubectl_muster(home, "doctor --driver")
    assert PLUGIN_NODE in said and NVIDIA in said, said


@pytest.mark.proof
@pytest.mark.usefixtures("installed")
def test_the_readme_installs_muster_on_the_free_node_alone(story: Story, home: clusters.Cluster) -> None:
    assert {pod["spec"]["nodeName"] for pod in gangs.pods(home).values()} == {FREE_NODE}
    said = gangs.until("the driver says that it stands by", lambda: story.events("StandingBy"))
    assert bystanders.MIG in said[-1]
    story.others.churn()
    assert published(home) == {FREE_NODE}


@pytest.mark.usefixtures("installed")
def test_the_checks_pass_beside_other_owners(home: clusters.Cluster) -> None:
    home.kubectl("-n", SPACE, "rollout", "status", "deployment,daemonset")
    said = helm(home, "test", "muster", "--logs", *TIMEOUT)
    assert "FAIL" not in said, said
    assert "failed" not in (said := installations.kubectl_muster(home, "doctor")), said
    for node, pod in installations.drivers(home).items():
        said = manuals.run(f"kubectl -n {SPACE} exec {pod['metadata']['name']} -- muster-dra-driver doctor", home)
        assert (bystanders.MIG in said) == (node == PLUGIN_NODE), said


@pytest.mark.usefixtures("installed")
def test_pods_start_while_no_replica_runs(story: Story, home: clusters.Cluster) -> None:
    scale(home, 0)
    replicas = "pods", "-n", SPACE, "-l", "app.kubernetes.io/name=muster-scheduler"
    gangs.until("all replicas are gone", lambda: not listed(home, *replicas))
    story.others.churn()
    scale(home, 2)


@pytest.mark.usefixtures("installed")
def test_pods_start_during_an_upgrade(story: Story, home: clusters.Cluster) -> None:
    before = gangs.lives(home)
    words = "upgrade", "muster", CHART, "--reset-then-reuse-values", "--set", f"image.tag={TAGS[1]}", "--wait", *TIMEOUT
    with futures.ThreadPoolExecutor(1) as thread:
        upgrade = thread.submit(helm, home, *words)
        gangs.until("the upgrade has begun", lambda: TAGS[1] in gangs.tags(home) or upgrade.done())
        story.others.churn()
        upgrade.result()
    gangs.until("only the new images run", lambda: gangs.tags(home) == {TAGS[1]})
    assert gangs.lives(home) == before


@pytest.mark.proof
@pytest.mark.usefixtures("installed")
def test_uninstalling_gives_a_waiting_gang_no_gpu_of_the_plugin(story: Story, home: clusters.Cluster) -> None:
    """The first gang has two GPUs of the free node, so only the plugin's node has eight that no claim holds."""

    def waiting() -> list[JsonDict]:
        return [pod for name, pod in gangs.pods(home).items() if name.startswith("waiting-")]

    before = gangs.lives(home)
    gangs.start(home, live.template("eight", 8), gangs.job("waiting", "eight"))
    gangs.until("Muster knows the gang", lambda: "job-waiting" in home.kubectl("get", "gangplacements", "-A"))
    helm(home, "uninstall", "muster", "--wait", *TIMEOUT)
    assert not any(pod["spec"].get("schedulingGates") for pod in waiting())
    gangs.until("kube-scheduler has tried its pods", lambda: "SchedulingGated" not in map(bystanders.state, waiting()))
    story.others.churn()
    assert list(map(bystanders.state, waiting())) == ["Unschedulable"] * gangs.PODS
    assert not [claim for claim in story.seen.allocations().claims if claim.startswith(f"{gangs.TEAM}/waiting-")]
    assert gangs.running(home, "first-gang") and gangs.lives(home) == before
    home.kubectl("-n", gangs.TEAM, "delete", "job", "waiting", "--cascade=foreground")


@pytest.mark.usefixtures("installed")
def test_without_its_driver_muster_taints_only_the_nodes_that_are_named(story: Story, home: clusters.Cluster) -> None:
    helm(home, "uninstall", "muster", "--ignore-not-found", "--wait", *TIMEOUT)  # the step before is in another tier
    registry = f"image.registry={story.site.registry}"
    helm(home, "install", "muster", CHART, "--set", f"{registry},driver.enabled=false", "--wait", *TIMEOUT)
    gangs.until("a replica leads", lambda: leader(home))
    story.others.churn()
    assert not tainted(story.seen.of("devicetaintrules"))

    # Pods that wait with a claim become Muster's as soon as it owns a device that suits them.
    story.others.end(*(each for each in story.others.workloads if each.claimed))
    story.owned = {NVIDIA_NODES[0]}
    owned = json.dumps({NVIDIA: sorted(story.owned)})
    helm(home, "upgrade", "muster", CHART, "--reset-then-reuse-values", "--set-json", f"ownedNodes={owned}")
    assert tainted(listed(home, "devicetaintrules")) == story.owned
    story.others.churn()

    helm(home, "upgrade", "muster", CHART, "--reset-values", "--set", registry, "--wait", *TIMEOUT)
    assert not tainted(listed(home, "devicetaintrules"))


@pytest.mark.usefixtures("installed")
def test_the_plugins_node_is_handed_over_without_its_mig_instances(story: Story, home: clusters.Cluster) -> None:
    def life() -> tuple[str, int]:
        pod = installations.drivers(home)[PLUGIN_NODE]
        return pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]

    before, said = life(), len(story.events("StandingBy"))
    story.others.plugin.stop()
    home.kubectl("label", "node", PLUGIN_NODE, f"{DEPLOY_PLUGIN}=false", "--overwrite")
    gangs.until("the driver stands by for the pods alone", lambda: only_pods_remain(story.events("StandingBy")[said:]))
    assert not list(story.harm())

    del story.nodes[PLUGIN_NODE]
    machine.change(hardware.nvml_state(home, PLUGIN_NODE), 0, processes=0)
    story.others.end(*bystanders.ON_THE_PLUGIN)
    gangs.start(home, live.template("three", 3), gangs.job("heir", "three", {"kubernetes.io/hostname": PLUGIN_NODE}))
    gangs.until("a gang runs on the six whole GPUs", lambda: gangs.running(home, "heir"))
    assert life() == before and not story.events("MigInstanceRemoved")


def only_pods_remain(messages: list[str]) -> bool:
    return any("pods still use devices" in message and bystanders.MIG not in message for message in messages)


def test_an_annotation_hands_the_mig_instances_over(story: Story, home: clusters.Cluster) -> None:
    story.gpus = [replace(gpu, instances=()) for gpu in story.gpus]
    home.kubectl("annotate", "node", PLUGIN_NODE, f"{ADOPT}=true")
    gangs.until("each removal is an Event", lambda: len(story.events("MigInstanceRemoved")) >= 4)
    assert len(set(said := story.events("MigInstanceRemoved"))) == len(said) == 4


def test_the_driver_withdraws_gpus_that_nvidias_driver_publishes_too(home: clusters.Cluster) -> None:
    before = gangs.lives(home)
    assert published(home) == {FREE_NODE, PLUGIN_NODE}
    bystanders.kubectl(home, [bystanders.nvidia_slice(PLUGIN_NODE)], "create")
    gangs.until("only one driver publishes them", lambda: published(home) == {FREE_NODE})
    assert gangs.lives(home) == before
