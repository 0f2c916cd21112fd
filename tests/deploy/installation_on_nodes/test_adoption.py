"""A cluster in use takes the four steps of adoption and goes back, and no running pod is touched.

The tests are the steps of one story and run in their order, on real kubelets with a device plugin. All Jobs ask for
nvidia.com/gpu, and each step runs the commands of docs/adoption.md.
"""

import contextlib
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import other_owners
from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import bystanders, gangs, manuals
from tests.deploy.installation_on_nodes.bystanders import GPU, listed
from tests.deploy.installation_on_nodes.conftest import Site
from tests.deploy.installation_on_nodes.installations import TIMEOUT, kubectl_muster, remove_muster
from tests.live import work
from tests.testbed import clusters
from tests.testbed.parts import device_plugin

pytestmark = [
    pytest.mark.testbed,
    pytest.mark.installation,
    pytest.mark.timeout(3600),
    pytest.mark.xdist_group("installation"),
]

STAYS, MOVES = "real-0", "real-1"
"""The node that remains the device plugin's, and the one that is handed to Muster's driver."""


@dataclass(slots=True)
class Story:
    """The cluster in use; `lives` has the pods that must run on through every step, as `gangs.lives` gives them."""

    site: Site
    plugins: dict[str, device_plugin.DevicePlugin]
    lives: dict[str, tuple[str, str, int]] = field(default_factory=dict)

    def follow(self, title: str) -> None:
        """Run the commands below a heading of the page. The images are built, and one replica spares the cores."""
        words = {"REGISTRY": self.site.registry, "NAMESPACE": gangs.TEAM, "NODE": MOVES}
        for command in manuals.commands("docs/adoption.md", title):
            if command.startswith(("helm install", "helm upgrade")):
                command += f" --set scheduler.replicas=1 {' '.join(TIMEOUT)}"
            if not command.startswith("deploy/images.sh"):
                manuals.run(manuals.filled(command, words), self.site.home)

    def keep_running(self, name: str, pods: int, gpus: int) -> None:
        """Start a Job on the node that stays the plugin's."""
        run(self.site.home, name, pods, gpus, STAYS)
        self.lives |= {pod: life for pod, life in gangs.lives(self.site.home).items() if pod.startswith(f"{name}-")}


def job(name: str, pods: int, gpus: int, node: str = "") -> JsonDict:
    made = work.job(name, pods)
    container = {"name": "main", "image": gangs.PAUSE, "resources": {"limits": {GPU: gpus}}}
    spec = {"containers": [container], "restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
    made["spec"]["template"]["spec"] = spec | ({"nodeSelector": {"kubernetes.io/hostname": node}} if node else {})
    return made


def states(home: clusters.Cluster, name: str) -> list[str]:
    return sorted(bystanders.state(pod) for key, pod in gangs.pods(home).items() if key.startswith(f"{name}-"))


def run(home: clusters.Cluster, name: str, pods: int, gpus: int, node: str = "") -> None:
    gangs.start(home, job(name, pods, gpus, node))
    gangs.until(f"{name} runs", lambda: states(home, name) == ["Running"] * pods)


def end(home: clusters.Cluster, name: str) -> None:
    home.kubectl("-n", gangs.TEAM, "delete", "job", name, "--cascade=foreground")


def phase(home: clusters.Cluster, name: str) -> str:
    fields = "--ignore-not-found", "-o", "jsonpath={.status.phase}"
    return home.kubectl("-n", gangs.TEAM, "get", "gangplacement", f"job-{name}", *fields)


def offered(home: clusters.Cluster) -> dict[str, str]:
    """Return the GPUs that the device plugin offers on each node."""
    return {node["metadata"]["name"]: node["status"]["allocatable"].get(GPU) for node in listed(home, "nodes")}


@pytest.fixture(scope="module")
def story(site: Site) -> Iterator[Story]:
    """Two nodes of the plugin with eight GPUs each, of which a Job has two."""
    home = site.home
    story = Story(site, {node: device_plugin.DevicePlugin(home, node, {GPU: 8}) for node in (STAYS, MOVES)})
    with contextlib.ExitStack() as undo:
        for plugin in story.plugins.values():
            undo.callback(plugin.remove)
            plugin.start()
        undo.callback(home.kubectl, "label", "node", MOVES, f"{other_owners.DEPLOY_PLUGIN}-")
        undo.callback(remove_muster, home)
        home.kubectl("create", "namespace", gangs.TEAM)
        gangs.until("both nodes offer their GPUs", lambda: offered(home) == {STAYS: "8", MOVES: "8"})
        story.keep_running("before", 2, 1)
        yield story


@pytest.fixture
def home(story: Story) -> Iterator[clusters.Cluster]:
    """The cluster; the step must leave the running pods as they are."""
    yield story.site.home
    assert story.lives.items() <= gangs.lives(story.site.home).items()


def test_assess_counts_the_gpus_of_a_partly_started_job(home: clusters.Cluster) -> None:
    gangs.start(home, job("large", 4, 4))
    gangs.until("three of four pods run", lambda: states(home, "large") == ["Running"] * 3 + ["Unschedulable"])
    found = json.loads(kubectl_muster(home, "assess -o json"))
    counted = {name: count for name, count in found["gpus"].items() if count}
    assert counted == {"total": 16, "partlyStarted": 12, "stranded": 2, "otherInUse": 2}
    end(home, "large")


def test_observe_mode_records_jobs_and_report_reads_them(story: Story, home: clusters.Cluster) -> None:
    story.follow("2. Observe")
    assert "muster" not in home.kubectl("get", "mutatingwebhookconfigurations,daemonsets,devicetaintrules", "-A")
    run(home, "observed", 2, 4)
    gangs.until(
        "both jobs are on record", lambda: json.loads(kubectl_muster(home, "report -o json"))["jobs"]["recorded"] == 2
    )
    end(home, "observed")


def test_gangs_start_whole_on_the_plugin(story: Story, home: clusters.Cluster) -> None:
    story.follow("3. Schedule")
    assert "FAIL" not in (said := helm(home, "test", "muster", "--logs", *TIMEOUT)), said
    story.keep_running("scheduled", 2, 1)
    gangs.until("Muster has placed it", lambda: phase(home, "scheduled") == "Running")

    run(home, "small", 1, 1)
    gangs.start(home, job("large", 3, 4))
    gangs.until("it waits whole", lambda: phase(home, "large") == "Waiting")
    assert states(home, "large") == ["SchedulingGated"] * 3
    time.sleep(2)  # The record counts its wait in whole seconds.
    end(home, "small")
    gangs.until("it starts whole", lambda: states(home, "large") == ["Running"] * 3)
    assert not listed(home, "resourceclaims,daemonsets", "-A")
    kubectl_muster(home, "doctor")
    end(home, "large")

    def finished():
        return {job["name"]: job for job in json.loads(kubectl_muster(home, "history -A -o json"))["jobs"]}

    gangs.until("the record goes on", lambda: {"job-small", "job-large"} <= finished().keys())
    assert finished()["job-large"]["waitS"] > 0 and "periods" in json.loads(kubectl_muster(home, "report -o json"))


def test_the_same_manifest_gets_exact_devices_on_a_node_that_is_handed_over(
    story: Story, home: clusters.Cluster
) -> None:
    story.plugins[MOVES].stop()
    story.follow("4. Own the devices")
    run(home, "exact", 2, 4)
    given = sorted(device for devices in gangs.devices(home).values() for device in devices)
    assert given == [f"{MOVES}/gpu-{index}" for index in range(8)]
    assert phase(home, "scheduled") == "Running"
    end(home, "exact")


def test_the_node_goes_back_to_the_plugin(story: Story, home: clusters.Cluster) -> None:
    story.plugins[MOVES].start()
    story.follow("From step 4 to the device plugin")
    # The plugin's DaemonSet selects this value, and the GPU Operator does not notice a label that is only removed.
    assert MOVES in home.kubectl("get", "nodes", "-l", f"{other_owners.DEPLOY_PLUGIN}=true")
    run(home, "again", 2, 4, MOVES)
    gangs.until("Muster has placed it", lambda: phase(home, "again") == "Running")
    assert not gangs.devices(home)
    end(home, "again")


def test_back_in_observe_mode_waiting_pods_are_kube_schedulers(story: Story, home: clusters.Cluster) -> None:
    gangs.start(home, job("waiting", 4, 4))
    gangs.until("it waits whole", lambda: phase(home, "waiting") == "Waiting")
    story.follow("From step 3 to observing")
    gangs.until("three of four pods run", lambda: states(home, "waiting") == ["Running"] * 3 + ["Unschedulable"])
    end(home, "waiting")
    story.follow("Remove Muster")


def test_the_guide_starts_a_gang_on_the_plugin(story: Story, home: clusters.Cluster) -> None:
    _, *commands, look = manuals.commands("docs/guides/install.md", "Gangs on the device plugin")  # the image is built
    for command in commands:
        manuals.run(manuals.filled(command, {"REGISTRY": story.site.registry}), home)
    gangs.until("the first gang runs", lambda: gangs.running(home, "first-gang"))
    gangs.until("Muster says so", lambda: phase(home, "first-gang") == "Running")
    assert "job-first-gang" in manuals.run(look, home)
    assert not listed(home, "daemonsets", "-n", SPACE)
