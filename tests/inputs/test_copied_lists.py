"""The lists that Muster keeps of Kubernetes' fields and features are complete for the testbed's newest release."""

import inspect
import json
import re
import subprocess
from pathlib import Path

import pytest

from scheduler.endpoints.explain import manifest_fields
from scheduler.inputs.objects import declared_features
from scheduler.programs.installation import release_findings
from tests.testbed import build, versions

FROM_STATUS = {"dranodeallocatableresources"}
"""Features that follow from what kube-scheduler itself writes to a pod's status, once it has chosen the node."""


def source_of(library: str) -> Path:
    """Return the folder of one of Kubernetes' libraries, whose release 0.N.P belongs to Kubernetes 1.N.P."""
    module = f"k8s.io/{library}@v0{versions.kubernetes().version.removeprefix('1')}"
    argv = [str(build.go_command()), "mod", "download", "-json", module]
    done = subprocess.run(argv, cwd=versions.cache(), env=build.go_environment(), capture_output=True, check=True)
    return Path(json.loads(done.stdout)["Dir"])


def test_doctor_knows_the_release_that_is_tested() -> None:
    assert (1, versions.kubernetes().minor) <= release_findings.NEWEST_KUBERNETES


@pytest.mark.external
def test_every_node_feature_that_a_pod_can_need_is_inferred() -> None:
    inferred, needed = inspect.getsource(declared_features), set()
    for path in source_of("component-helpers").glob("nodedeclaredfeatures/features/*/*.go"):
        text = re.sub(r"(?m)^\s*//.*\n", "", path.read_text())
        body = re.search(r"(?s)\) InferForScheduling\(.*?\{\n(.*?)\n}", text)
        if body and body[1].strip() != "return false" and path.parent.name not in FROM_STATUS:
            [constant] = re.findall(r"\) Name\(\) string \{\s*return (\w+)", text)
            needed.update(re.findall(rf'\b{constant}\s*= ("\w+")', text))
    assert len(needed) >= 3 and {name for name in needed if name not in inferred} == set()


@pytest.mark.external
@pytest.mark.parametrize(
    ("group", "ours", "theirs"),
    [
        ("core", "PodSpec", "PodSpec"),
        ("core", "Container", "Container"),
        ("batch", "JobSpec", "JobSpec"),
        ("resource", "Exactly", "ExactDeviceRequest"),
        ("resource", "Constraint", "DeviceConstraint"),
    ],
)
def test_whatif_knows_every_field(group: str, ours: str, theirs: str) -> None:
    [struct] = re.findall(
        rf"(?ms)^type {theirs} struct \{{.*?^}}", (source_of("api") / group / "v1/types.go").read_text()
    )
    fields = set(re.findall(r'(?m)^\t[A-Z].*json:"(\w+)', struct))
    assert fields and fields - manifest_fields.FIELDS[ours].keys() == set()
