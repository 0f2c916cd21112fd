"""``kubectl muster doctor`` in a cluster without Muster."""

import subprocess

import pytest
import yaml

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from scheduler.kubectl import installation_preview
from scheduler.programs.installation import chart_defaults
from tests.kubectl import plugin
from tests.kubectl.assess import dumps
from tests.programs.installation import clusters_in_use
from tests.programs.installation.clusters_in_use import NVIDIA
from tests.testbed import build, embedded
from tools import manifests

SPACE = "muster-system"


async def in_use(api):
    await clusters_in_use.node(api, "plugin", allocatable={"nvidia.com/gpu": "8"})
    await clusters_in_use.node(api, "free", {"cloud.google.com/gke-accelerator": "nvidia-l4"})
    await clusters_in_use.node(api, "cpu", {"nvidia.com/gpu.present": "false"})
    await clusters_in_use.node(api, "dra", {})
    await clusters_in_use.publish(api, "dra", NVIDIA)
    await clusters_in_use.node(api, "draining")
    await clusters_in_use.pod(api, "train", "draining", {"nvidia.com/gpu": "1"})


async def verdicts(api, driver=True):
    found, _ = await installation_preview.preview(api, SPACE, driver)
    return {finding.subject: finding.verdict for finding in found}


async def test_the_preview_only_reads_and_reports_what_would_happen_to_each_node(api):
    await in_use(api)
    await clusters_in_use.namespace(api, "ml", {names.MANAGED: "true"})
    await api.patch(f"/api/v1/namespaces/{SPACE}", {"metadata": {"labels": {names.MANAGED: "true"}}})
    methods = set()
    api.observe = lambda method, *_: methods.add(method)
    assert await installation_preview.is_not_installed(api, SPACE)
    found, changes = await installation_preview.preview(api, SPACE, driver=True)
    assert methods == {"GET"}
    assert {node["name"]: node["driver"] for node in changes["nodes"]} == {
        "plugin": "StandBy",
        "draining": "StandBy",
        "free": "TakeOver",
        "dra": "NoPod",
    }
    assert (changes["taintedDrivers"], changes["untaintedDrivers"]) == (["gpu.muster.dev"], [NVIDIA])
    assert changes["gatedNamespaces"] == ["ml"]
    assert [finding.subject for finding in found if finding.verdict != "ok"] == ["ownership"]


async def test_the_command_prints_tables_and_ends_with_0(api, tmp_path):
    await in_use(api)
    said = await plugin.call("doctor", "--driver", "--kubeconfig", tmp_path / "kubeconfig")
    assert (said.code, said.err) == (0, "")
    rows = [" ".join(line.split()) for line in said.out.splitlines()]
    assert "would stand by 1 plugin a device plugin offers nvidia.com/gpu" in rows
    assert "DeviceTaintRule muster-owned" in rows and rows[-1].startswith("Muster can be installed on this cluster.")


async def test_the_recommended_installation_has_no_driver_and_keeps_priorities(api, tmp_path):
    await in_use(api)
    await api.create(paths.of("scheduling.k8s.io/v1", "priorityclasses"), {"metadata": {"name": "urgent"}, "value": 9})
    said = await plugin.call("doctor", "--kubeconfig", tmp_path / "kubeconfig")
    assert said.code == 0 and "no device plugin or DRA driver serves the GPUs of free" in said.out
    assert not [word for word in ("privileged", "DeviceClass", "muster-dra-driver", "urgent") if word in said.out]


async def test_a_running_job_that_muster_would_never_start_gets_a_warning(api, tmp_path):
    dump = dumps.Dump()
    await api.create(paths.of("v1", "nodes"), node := dump.node("a1"))
    await api.patch(paths.of("v1", "nodes", "", "a1", "status"), {"status": node["status"]})
    pod = dump.pod("train", 8, "a1", {"namespace": "default", "annotations": {names.REQUIRED_LEVEL: "row"}})
    await api.create(paths.of("v1", "pods", "default"), pod)
    said = await plugin.call("doctor", "--kubeconfig", tmp_path / "kubeconfig")
    assert said.code == 0 and "Pod default/train would never start" in said.out and "label the nodes" in said.out


async def test_cluster_autoscaler_gets_a_warning(api, tmp_path):
    await in_use(api)
    await api.create(paths.of("v1", "configmaps", "kube-system"), {"metadata": {"name": "cluster-autoscaler-status"}})
    said = await plugin.call("doctor", "--kubeconfig", tmp_path / "kubeconfig")
    assert said.code == 0 and "does not see required topology" in said.out and "nodeSelector" in said.out


async def test_conflicts_that_would_stop_the_installation_are_faults(api):
    assert "fail" not in (await verdicts(api)).values()
    await api.create(paths.of(paths.RESOURCE, "deviceclasses"), {"metadata": {"name": "gpu.muster.dev"}, "spec": {}})
    await api.patch(
        f"/api/v1/namespaces/{SPACE}", {"metadata": {"labels": {installation_preview.POD_SECURITY: "baseline"}}}
    )
    assert {subject for subject, verdict in (await verdicts(api)).items() if verdict == "fail"} == {
        "classes",
        "pod security",
    }
    assert "fail" not in (await verdicts(api, driver=False)).values()


@pytest.mark.parametrize(("version", "verdict"), [("1.34.1", "fail"), ("1.34.2", "warn"), ("1.37.0", "ok")])
async def test_the_version_decides_the_protection(tmp_path, version, verdict):
    async with (
        embedded.Server(version) as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        assert (await verdicts(api))["kubernetes"] == verdict


async def test_muster_in_another_namespace_is_an_installation(api):
    await clusters_in_use.driver_pod(api, "a")
    assert not await installation_preview.is_not_installed(api, "elsewhere")


@pytest.mark.testbed
@pytest.mark.regression
@pytest.mark.parametrize("extras", [False, True])
@pytest.mark.parametrize("driver", [False, True])
def test_the_defaults_are_those_of_the_chart(extras, driver):
    version = "v1.37.0" if extras else "v1.35.0"
    argv = [
        str(build.binary("helm")),
        "template",
        "muster",
        str(manifests.CHART),
        "-n",
        SPACE,
        "--kube-version",
        version,
        f"--values={manifests.CHART / 'values-recommended.yaml'}",
        f"--set=driver.enabled={str(driver).lower()}",
    ]
    if int(version.split(".")[1]) >= 36:
        argv += ["--api-versions", manifests.GATE_POLICY_API]
    if extras:
        argv += ["--api-versions", "resource.k8s.io/v1/DeviceTaintRule,kueue.x-k8s.io/v1beta2/AdmissionCheck"]
    text = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    items = {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(text) if item}
    lasting = {}
    for (kind, name), item in sorted(items.items()):
        hook = (item["metadata"].get("annotations") or {}).get("helm.sh/hook", "")
        if "namespace" not in item["metadata"] and hook not in ("test", "pre-delete"):
            lasting.setdefault(kind, []).append(name)
    assert lasting == chart_defaults.cluster_objects(version, driver, taint_rules=extras, kueue=extras)
    if not driver:
        return

    pod = items["DaemonSet", "muster-dra-driver"]["spec"]["template"]["spec"]
    assert not pod["nodeSelector"] and pod["tolerations"] == [{"operator": "Exists"}]
    assert pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"] == [
        {
            "matchExpressions": [
                {"key": key, **({"operator": "In", "values": [value]} if value else {"operator": "Exists"})}
            ]
        }
        for key, value in chart_defaults.GPU_LABELS.items()
    ]

    hooks = items["MutatingWebhookConfiguration", "muster-scheduler"]["webhooks"]
    assert [(hook["name"], hook["failurePolicy"]) for hook in hooks] == [
        (name, "Ignore") for name in chart_defaults.WEBHOOKS
    ]
    assert hooks[0]["namespaceSelector"]["matchExpressions"][1]["values"] == [chart_defaults.NEVER_GATED, SPACE]
