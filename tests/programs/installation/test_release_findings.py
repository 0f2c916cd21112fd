"""`doctor` reports what is newer than Muster: Kubernetes itself, a resource's API version, or a field of a DeviceClass."""

from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.programs.installation import release_findings
from tests.support import fake_kueue, live

DEFINITIONS = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")


def answer(home: live.Cluster, monkeypatch: pytest.MonkeyPatch, path: str, body: dict[str, Any]) -> None:
    real = home.api.get

    async def get(asked: str) -> Any:
        return body if asked == path else await real(asked)

    monkeypatch.setattr(home.api, "get", get)


@pytest.mark.parametrize(("version", "is_newer"), [("v1.38.9-eks-1", False), ("v1.39.0-rc.1", True), ("", False)])
async def test_a_newer_kubernetes_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str, is_newer: bool
) -> None:
    async with live.cluster(tmp_path) as home:
        answer(home, monkeypatch, "/version", {"gitVersion": version})
        found = await release_findings.examine(home.api)
    assert [each.observation.partition(",")[0] for each in found] == [f"{version} is newer than 1.38"] * is_newer


@pytest.mark.parametrize(("versions", "is_unread"), [(["v1"], True), (["v1", "v1beta2"], False), ([], False)])
async def test_a_resource_that_is_served_only_in_an_unknown_version_is_reported(
    tmp_path: Path, versions: list[str], is_unread: bool
) -> None:
    """Other resources of the same group may still have the known version, or only an unknown one."""
    async with live.cluster(tmp_path) as home:
        served = {"Workload": versions, "AdmissionCheck": ["v1beta2"], "Novelty": ["v1alpha1"]}
        for kind, own in served.items():
            definition = fake_kueue.definition(f"{kind.lower()}s", kind)
            [known] = definition["spec"]["versions"]
            definition["spec"]["versions"] = [known | {"name": name, "storage": name == own[0]} for name in own]
            if own:
                await home.api.create(DEFINITIONS, definition)
        found = await release_findings.examine(home.api)
    unread = (
        "Muster cannot read workloads.kueue.x-k8s.io: the cluster serves v1, and Muster reads only v1beta2, v1beta1"
    )
    assert [each.observation for each in found] == [unread] * is_unread


async def test_a_field_of_a_device_class_that_muster_ignores_is_reported(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        half = live.device_class("half", "gpu")
        half["spec"] |= {"extendedResourceName": "example.com/half"}
        half["spec"]["extendedResourceRequest"] = {"capacity": {"requests": {"memory": "40Gi"}}}
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), half)
        [finding] = await release_findings.examine(home.api)
    assert finding.observation.startswith("Muster ignores spec.extendedResourceRequest of DeviceClass half")
