"""`doctor` says what Kueue needs before nvidia.com/gpu becomes claims, and what is broken afterwards."""

from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.programs.installation import kueue_bypass, kueue_findings
from tests.support import fake_kueue, live

RECIPE = (Path(__file__).parents[3] / "deploy/kueue/configuration.yaml").read_text()
CLAIMED = "--extended-resources=nvidia.com/gpu=gpu.muster.dev,"
OTHER_NAME = RECIPE.replace("name: nvidia.com/gpu", "name: muster.dev/gpu")

home = fake_kueue.home


async def run(home: live.Cluster, name: str, args: list[str], **spec: Any) -> None:
    metadata = {"name": name, "labels": {"app.kubernetes.io/name": name}}
    spec["containers"] = [{"name": "main", "image": "test", "args": args}]
    await home.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})


@pytest.mark.parametrize(
    ("option", "configuration", "verdict", "said"),
    [
        ("", "kind: Configuration", "ok", "without it, ResourceFlavors with a topology admit nothing (racks)"),
        (CLAIMED, "kind: Configuration", "fail", "so ResourceFlavors with a topology admit nothing (racks)"),
        (CLAIMED, OTHER_NAME, "warn", "so queued Deployments and plain pods do not count"),
        (CLAIMED, "[not: yaml", "warn", "could not be read"),
        (CLAIMED, RECIPE, "ok", "all kinds of workload count against one quota of nvidia.com/gpu"),
    ],
    ids=["device plugin", "claims", "two quotas", "unreadable", "recipe"],
)
async def test_queues_for_gpus_are_compared_with_the_configuration(
    home: live.Cluster, option: str, configuration: str, verdict: str, said: str
) -> None:
    await fake_kueue.create(home, "resourceflavors", "ResourceFlavor", "racks", {"topologyName": "racks"})
    group = {"coveredResources": ["cpu", "nvidia.com/gpu"], "flavors": [{"name": "racks"}, {"name": "plain"}]}
    await fake_kueue.create(home, "clusterqueues", "ClusterQueue", "main", {"resourceGroups": [group]})
    data = {"metadata": {"name": "kueue"}, "data": {kueue_findings.FILE: configuration}}
    await home.api.create(paths.of("v1", "configmaps", "default"), data)
    await run(home, "kueue", [], volumes=[{"name": "config", "configMap": {"name": "kueue"}}])
    await run(home, "muster-scheduler", ["run", option])
    [finding] = await kueue_findings.examine(home.api, "default")
    assert finding.verdict == verdict and said in finding.observation
    assert ("deploy/kueue/configuration.yaml" in finding.remedy) is (configuration != RECIPE)


@pytest.mark.parametrize(
    "gate", [line.split(":")[0].strip() for line in RECIPE.splitlines() if line.startswith("  TAS")]
)
async def test_a_feature_gate_that_would_stop_kueue_is_named(home: live.Cluster, gate: str) -> None:
    data = {"metadata": {"name": "kueue"}, "data": {kueue_findings.FILE: RECIPE.replace(f"  {gate}: false\n", "")}}
    await home.api.create(paths.of("v1", "configmaps", "default"), data)
    await run(home, "kueue", [], volumes=[{"name": "config", "configMap": {"name": "kueue"}}])
    [finding] = await kueue_findings.examine(home.api, "default")
    assert finding.verdict == "warn" and finding.observation.endswith(f"off and {gate} on")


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
