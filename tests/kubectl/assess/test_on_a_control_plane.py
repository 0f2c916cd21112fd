"""The command against a real API server: its audit log shows only lists, and missing permissions are named."""

import asyncio
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from scheduler.common.apiserver import client, paths
from scheduler.kubectl.assess import permissions
from tests.kubectl import plugin
from tests.kubectl.assess import dumps
from tests.testbed import build, clusters, fixtures
from tests.testbed.machine import process
from tests.testbed.parts import kubeconfig

pytestmark = [pytest.mark.slow, pytest.mark.testbed, pytest.mark.xdist_group("assess")]

USER = "system:serviceaccount:default:assessor"
MANUAL = Path(__file__).parents[3] / "docs/reference/assess.md"


@pytest.fixture(scope="module")
def home(kubernetes_version):
    """Two nodes of 8 GPUs, on which the Job controller and kube-scheduler have started two of a Job's three pods."""
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version, audited=USER)).start() as home:
        asyncio.run(create_nodes(home))
        home.kubectl("create", "serviceaccount", "assessor")
        binding = ("clusterrolebinding", permissions.ROLE, f"--clusterrole={permissions.ROLE}", f"--user={USER}")
        home.kubectl("create", *binding)
        spec = dumps.Dump().pod_spec(8, restartPolicy="Never", tolerations=[{"operator": "Exists"}])
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "train"}}
        home.kubectl(
            "create",
            "-f",
            "-",
            stdin=json.dumps(job | {"spec": {"parallelism": 3, "completions": 3, "template": {"spec": spec}}}),
        )
        for _ in process.until(60):
            pods = json.loads(home.kubectl("get", "pods", "-o", "json"))["items"]
            if sorted(pod["spec"].get("nodeName", "") for pod in pods) == ["", "a1", "a2"]:
                break
        else:
            pytest.fail("the Job's pods were not created and bound")
        yield home


async def create_nodes(home):
    async with await client.Client.connect(home.kubeconfig) as api:
        for node in (item for item in dumps.Dump().racks(a=2).items if item["kind"] == "Node"):
            metadata = {key: node["metadata"][key] for key in ("name", "labels")}
            await api.create(paths.of("v1", "nodes"), {"metadata": metadata, "status": node["status"]})


def reader(home, *without):
    """Return a kubeconfig with the shipped role, less some resources."""
    role = yaml.safe_load(permissions.cluster_role())
    for rule in role["rules"]:
        rule["resources"] = [name for name in rule["resources"] if name not in without]
    role["rules"] = [rule for rule in role["rules"] if rule["resources"]]
    home.kubectl("apply", "-f", "-", stdin=json.dumps(role))
    for resource in ("nodes", "resourceclaims"):
        review = {"user": USER, "resourceAttributes": {"verb": "list", "resource": resource}}
        review["resourceAttributes"]["group"] = "" if resource == "nodes" else "resource.k8s.io"
        body = json.dumps({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": review})
        for _ in process.until(20):
            answer = json.loads(home.kubectl("create", "-o", "json", "-f", "-", stdin=body))
            if answer["status"]["allowed"] == (resource not in without):
                break
    token = home.kubectl("create", "token", "assessor").strip()
    return kubeconfig.write(home.folder / "assessor.kubeconfig", home.server, home.authority.ca, token)


async def test_it_only_lists_and_dumps_give_the_same(home, tmp_path):
    config, written = reader(home), tmp_path / "written.json"
    before = len(list(home.control.audit.calls())) if home.control.audit.log.exists() else 0
    said = await plugin.call("assess", "--kubeconfig", config, "-o", "json", "--write-dump", written)
    assert (said.code, said.err, said.json["notes"]) == (0, "", [])
    assert [(job["name"], job["boundPods"], job["gpus"]) for job in said.json["partlyStarted"]] == [("train", 2, 16)]

    calls = list(home.control.audit.calls())[before:]
    assert {(call.verb, call.allowed) for call in calls} == {("list", True)}
    assert {"nodes", "pods", "jobs", "resourceslices"} <= {call.resource for call in calls}
    every = [json.loads(line) for line in home.control.audit.log.read_text().splitlines()]
    assert {entry["verb"] for entry in every} == {"list", "get"}  # discovery names no resource

    [script] = re.findall(r"```sh\n(kubectl get nodes,.*?)```", MANUAL.read_text(), re.S)
    (tmp_path / "kubectl").symlink_to(build.kubectl(home.report))
    variables = {
        "KUBECONFIG": str(config),
        "PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(tmp_path),
    }
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=variables, check=True)
    for dump in (written, tmp_path / "cluster.json"):
        again = await plugin.call("assess", "-f", dump, "-o", "json")
        assert [again.json[key] for key in ("gpus", "pending")] == [said.json[key] for key in ("gpus", "pending")]


async def test_a_missing_permission_is_named(home):
    said = await plugin.call("assess", "--kubeconfig", reader(home, "nodes", "jobs"))
    assert (said.code, said.out) == (1, "")
    assert 'no permission to list nodes in API group "" and jobs in API group "batch"' in said.err
    assert "--print-role" in said.err


async def test_an_optional_kind_gives_a_note_unless_the_cluster_lacks_it(home):
    config = reader(home, "resourceclaims", "jobsets", "compositepodgroups")
    said = await plugin.call("assess", "--kubeconfig", config, "-o", "json")
    remedy = said.json["notes"][-1]
    assert said.code == 0 and said.json["gpus"]["partlyStarted"] == 16
    assert "jobsets" not in " ".join(said.json["notes"]) and "--print-role" in remedy
    assert any(
        'list resourceclaims in API group "resource.k8s.io"' in note and "GPUs of DRA drivers" in note
        for note in said.json["notes"]
    )
