"""`doctor` before and after the chart is installed beside other GPU programs, on a real API server and with real RBAC."""

import datetime
import re
from pathlib import Path

import pytest
import yaml

from scheduler.common.apiserver import client
from scheduler.programs.installation import connections
from tests.deploy.chart.releases import SPACE, helm
from tests.kubectl import plugin
from tests.programs.installation import clusters_in_use
from tests.testbed import clusters, fixtures
from tools import manifests

pytestmark = pytest.mark.testbed

MANUAL = Path(__file__).parents[2] / "docs/reference/kubectl.md"


@pytest.fixture(scope="module")
def home(kubernetes_version):
    """A cluster of its own: no other test may have installed a part of Muster."""
    fixtures.require(False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version)).start() as started:
        yield started


async def test_doctor_before_and_after_an_installation(home):
    async with await client.Client.connect(home.kubeconfig) as api:
        await clusters_in_use.node(api, "plugin", allocatable={"nvidia.com/gpu": "8"})
        await clusters_in_use.node(api, "dra")
        await clusters_in_use.publish(api, "dra", clusters_in_use.NVIDIA)
        await clusters_in_use.volcano_pod(api, "train")

    async def as_reader():
        return await plugin.call("doctor", "--driver", "-o", "json", "--kubeconfig", home.kubeconfig, "--as", "reader")

    refused = await as_reader()
    [finding] = refused.json["findings"]
    assert (
        refused.code == 1
        and "may not list nodes, namespaces, pods, resourceslices.resource.k8s.io" in finding["observation"]
    )

    [role] = [text for text in re.findall(r"```yaml\n(.*?)```", MANUAL.read_text(), re.S) if "muster-preview" in text]
    home.kubectl("apply", "-f", "-", stdin=role)
    home.kubectl("create", "clusterrolebinding", "reader", "--clusterrole", "muster-preview", "--user", "reader")
    before = await as_reader()
    assert before.code == 0 and before.json["installed"] is False, before.out
    changes = before.json["changes"]
    assert {node["name"]: node["driver"] for node in changes["nodes"]} == {"dra": "StandBy", "plugin": "StandBy"}
    assert changes["otherSchedulers"] == [{"name": "volcano", "podsWithClaims": 1}]

    values = f"--values={manifests.CHART / 'values-recommended.yaml'}", "--set=driver.enabled=true"
    helm(home, "install", "muster", str(manifests.CHART), "--create-namespace", *values)
    made = [item for item in yaml.safe_load_all(helm(home, "get", "manifest", "muster")) if item]
    assert {(item["kind"], item["metadata"]["name"]) for item in made if "namespace" not in item["metadata"]} == {
        (kind, name) for kind, listed in changes["clusterObjects"].items() for name in listed
    }

    # `helm test` with its own account. These nodes have no kubelet, so the driver's pods are made ready by hand.
    hooks = [item for item in yaml.safe_load_all(helm(home, "get", "hooks", "muster")) if item]
    account = [item for item in hooks if item["metadata"]["name"] == "muster-doctor" and item["kind"] != "Pod"]
    home.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(account))
    async with await client.Client.connect(home.kubeconfig) as api:
        await clusters_in_use.node(api, "silent")
        for node in ("plugin", "dra", "silent"):
            await clusters_in_use.driver_pod(api, node)
    async with await client.Client.connect(
        home.kubeconfig, acting_as=f"system:serviceaccount:{SPACE}:muster-doctor"
    ) as api:
        installation = connections.Installation(api, SPACE, "muster-scheduler", "muster-scheduler")
        found = [each async for each in connections.examine(installation, datetime.datetime.now(datetime.UTC))]
    assert not [each for each in found if "forbidden" in each.observation]
    said = {each.observation: each.verdict for each in found}
    assert said["the driver is standing by on plugin: a device plugin offers nvidia.com/gpu"] == "ok"
    assert said["is standing by on 2 nodes and serves none yet"] == "ok"
    assert [each.verdict for each in found if each.subject == "policy"] == ["ok"] * len(changes["taintedDrivers"])

    # Uninstalling keeps the CRD, and the cluster is without Muster all the same.
    helm(home, "uninstall", "muster", "--no-hooks")
    home.kubectl("-n", SPACE, "delete", "pods", "--all", "--force")
    after = await plugin.call("doctor", "-o", "json", "--kubeconfig", home.kubeconfig)
    assert after.code == 0 and after.json["installed"] is False, after.out
