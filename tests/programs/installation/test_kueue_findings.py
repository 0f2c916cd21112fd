"""`doctor` says what Kueue needs before nvidia.com/gpu becomes claims, and what is broken afterwards."""

import asyncio
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
import yaml

from scheduler.common.apiserver import paths
from scheduler.programs.installation import kueue_bypass, kueue_findings
from tests.support import fake_kueue, live

RECIPE = (Path(__file__).parents[3] / "deploy/kueue/configuration.yaml").read_text()
CLAIMED = "--extended-resources=nvidia.com/gpu=gpu.muster.dev,"
OTHER_NAME = RECIPE.replace("name: nvidia.com/gpu", "name: muster.dev/gpu")

# The shortest lists that the feature gate code of each release accepts.
ALWAYS = {
    "TopologyAwareScheduling",
    "TASFailedNodeReplacement",
    "TASFailedNodeReplacementFailFast",
    "TASMultiLayerTopology",
    "TASReplaceNodeOnNodeTaints",
    "TASReplaceNodeOnPodTermination",
}
LOCKED_LATER = {"TASHandleOverlappingFlavors", "TASProfileMixed"}
GATES = {"0.19.0": ALWAYS | LOCKED_LATER}
GATES["0.19.1"] = GATES["0.19.5"] = GATES["0.19.0"] | {"TASRecomputeAssignmentWithinSchedulingCycle"}
GATES["0.19.6"] = GATES["0.19.16"] = GATES["0.19.5"] | {"TASPartialSlices"}
NEW_IN_0_20 = {"TASGroupedPodSetSlicing", "TASLeaderPodSetFeasibility", "TASNodeFeasibilityForAllLevels"}
GATES["0.20.0"] = GATES["0.20.11"] = GATES["0.19.16"] | NEW_IN_0_20
GATES["0.21.0"] = GATES["0.21.2"] = GATES["0.20.11"] - LOCKED_LATER | {"TASResidualPodAccounting"}

home = fake_kueue.home


def turning_off(gates: Iterable[str]) -> str:
    return yaml.safe_dump({"featureGates": dict.fromkeys(gates, False)})


async def run(home: live.Cluster, name: str, args: list[str], image: str = "test", **spec: Any) -> None:
    metadata = {"generateName": name, "labels": {"app.kubernetes.io/name": name}}
    spec["containers"] = [{"name": "proxy", "image": "proxy:1.2.3"}, {"name": "manager", "image": image, "args": args}]
    await home.api.create(paths.of("v1", "pods", "default"), {"metadata": metadata, "spec": spec})


async def run_kueue(home: live.Cluster, configuration: str, image: str = "kueue:v0.21.2", *args: str) -> None:
    data = {"metadata": {"generateName": "kueue"}, "data": {kueue_findings.FILE: configuration}}
    name = (await home.api.create(paths.of("v1", "configmaps", "default"), data))["metadata"]["name"]
    await run(home, "kueue", list(args), image, volumes=[{"name": "config", "configMap": {"name": name}}])


async def add_queue(home: live.Cluster, *flavors: str, option: str = CLAIMED) -> None:
    await fake_kueue.create(home, "resourceflavors", "ResourceFlavor", "racks", {"topologyName": "racks"})
    group = {"coveredResources": ["cpu", "nvidia.com/gpu"], "flavors": [{"name": name} for name in flavors]}
    await fake_kueue.create(home, "clusterqueues", "ClusterQueue", "main", {"resourceGroups": [group]})
    await run(home, "muster-scheduler", ["run", option])


@pytest.mark.parametrize(
    ("option", "configuration", "verdict", "said"),
    [
        ("", "kind: Configuration", "ok", "without it, ResourceFlavors with a topology admit nothing (racks)"),
        (CLAIMED, "kind: Configuration", "fail", "so ResourceFlavors with a topology admit nothing (racks)"),
        (CLAIMED, OTHER_NAME + turning_off(GATES["0.21.2"]), "warn", "so queued Deployments and plain pods do not"),
        (CLAIMED, "[not: yaml", "warn", "could not be read"),
        (CLAIMED, RECIPE, "fail", "so ResourceFlavors with a topology admit nothing (racks)"),
    ],
    ids=["device plugin", "claims", "two quotas", "unreadable", "recipe"],
)
async def test_queues_for_gpus_are_compared_with_the_configuration(
    home: live.Cluster, option: str, configuration: str, verdict: str, said: str
) -> None:
    await add_queue(home, "racks", "plain", option=option)
    await run_kueue(home, configuration)
    [finding] = await kueue_findings.examine(home.api, "default")
    assert finding.verdict == verdict and said in finding.observation
    assert ("deploy/kueue/configuration.yaml" in finding.remedy) is (configuration != RECIPE)


async def test_flavors_without_a_topology_need_only_the_file_which_has_no_feature_gates(home: live.Cluster) -> None:
    assert list(yaml.safe_load(RECIPE)) == ["resources"]
    await add_queue(home, "plain")
    await run_kueue(home, RECIPE)
    [finding] = await kueue_findings.examine(home.api, "default")
    assert finding.observation == "all kinds of workload count against one quota of nvidia.com/gpu"


@pytest.mark.parametrize("release", GATES)
async def test_the_advised_gates_are_those_of_the_release_and_satisfy_the_doctor(
    home: live.Cluster, release: str
) -> None:
    await add_queue(home, "racks")
    await run_kueue(home, RECIPE, f"localhost:5000/kueue:v{release}@sha256:{'0' * 64}")
    [finding] = await kueue_findings.examine(home.api, "default")
    [advised] = re.findall(rf"Kueue {release} the feature gates (\S+);", finding.remedy)
    assert set(advised.split(",")) == {f"{gate}=false" for gate in GATES[release]}
    await home.api.delete(paths.of("v1", "pods", "default"))
    await run_kueue(home, RECIPE, f"kueue:v{release}", f"--feature-gates={advised}")
    assert [each.verdict for each in await kueue_findings.examine(home.api, "default")] == ["ok"]


@pytest.mark.parametrize(
    ("release", "gates_of", "expected"),
    [
        ("0.19.16", "0.19.5", [("fail", {"TopologyAwareScheduling", "TASPartialSlices"})]),
        ("0.20.11", "0.19.5", [("fail", {"TopologyAwareScheduling", "TASPartialSlices", *NEW_IN_0_20})]),
        (
            "0.21.2",
            "0.20.11",
            [("fail", {"TopologyAwareScheduling", "TASResidualPodAccounting"}), ("fail", LOCKED_LATER)],
        ),
        ("0.19.5", "0.19.6", [("warn", {"TASPartialSlices"})]),
        ("0.21.2", "0.21.2", []),
    ],
)
async def test_the_gates_of_another_release_are_named(
    home: live.Cluster, release: str, gates_of: str, expected: list[tuple[str, set[str]]]
) -> None:
    await run_kueue(home, turning_off(GATES[gates_of]), f"kueue:v{release}")
    found = await kueue_findings.examine(home.api, "default")
    assert [(each.verdict, set(re.findall(r"\bT\w+", each.observation))) for each in found] == expected


async def test_the_newest_pod_shows_the_release_of_an_upgrade(home: live.Cluster) -> None:
    await run_kueue(home, turning_off(GATES["0.19.16"]), "kueue:v0.19.16")
    await asyncio.sleep(1.1)  # creation times are in seconds
    await run_kueue(home, turning_off(GATES["0.19.16"]), "kueue:v0.20.0")
    [finding] = await kueue_findings.examine(home.api, "default")
    assert finding.observation.startswith("Kueue 0.20.0 does not start")


@pytest.mark.parametrize("tag", [":v0.22.0", ":v0.21.3", ":v0.18.4", ":v0.21.0-rc.1", ":main", "@sha256:00", ""])
@pytest.mark.parametrize(("gates", "verdict"), [((), "ok"), (["TopologyAwareScheduling"], "warn")])
async def test_an_unknown_release_is_reported_and_gets_no_list_of_gates(
    home: live.Cluster, tag: str, gates: list[str], verdict: str
) -> None:
    await add_queue(home, "racks")
    await run_kueue(home, RECIPE + turning_off(gates), f"kueue{tag}")
    finding, of_queue = await kueue_findings.examine(home.api, "default")
    assert finding.verdict == verdict and f"kueue{tag} is not a release that Muster knows" in finding.observation
    assert "TAS" not in finding.observation + finding.remedy + of_queue.remedy


async def test_gates_in_the_file_and_on_the_command_line_stop_kueue(home: live.Cluster) -> None:
    await run_kueue(home, turning_off(GATES["0.21.2"]), "kueue:v0.21.2", "--feature-gates=MultiKueue=true")
    [finding] = await kueue_findings.examine(home.api, "default")
    assert finding.verdict == "fail" and "both on its command line and in its configuration" in finding.observation


async def test_a_blocked_queue_is_named_and_a_bypass_can_be_undone(home: live.Cluster) -> None:
    required = [{"name": fake_kueue.CHECK, "onFlavors": ["plain"]}, {"name": "budget"}]
    spec = {"admissionChecksStrategy": {"admissionChecks": required}}
    await fake_kueue.create(home, "clusterqueues", "ClusterQueue", "main", spec)
    path = paths.of(fake_kueue.VERSION, "clusterqueues", "", "main")
    blocked, retrying = await kueue_findings.examine(home.api, "default")
    assert blocked.verdict == "fail" and "main" in blocked.observation and "muster bypass" in blocked.remedy
    assert retrying.verdict == "warn" and "StrictFIFO" in retrying.observation

    changes: list[str] = []
    for _ in range(2):
        await kueue_bypass.remove_checks(home.api, [fake_kueue.CHECK], changes.append, remember=True)
    assert len(changes) == 1 and kueue_bypass.checks_of(await home.api.get(path)) == required[1:]
    [bypassed] = await kueue_findings.examine(home.api, "default")
    assert "--undo" in bypassed.remedy

    await kueue_bypass.restore_checks(home.api, changes.append)
    assert (await home.api.get(path))["spec"] == spec
    assert await kueue_findings.examine(home.api, "default") == [blocked, retrying]
