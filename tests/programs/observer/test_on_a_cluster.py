"""The observer on a real control plane and kubelet, with the identity that the chart gives it.

It runs as a process of this machine. A pod with its label on the machine's network is the target of the port-forward.
"""

import asyncio
import json
import subprocess

import pytest
import yaml

from scheduler.common.apiserver import client
from scheduler.core.model import names
from scheduler.programs.installation import observer_findings, removal
from tests.deploy.chart.releases import SPACE, helm
from tests.patience import patient
from tests.programs.observer.processes import CHART, NAME, command, create, muster, pod_spec, start
from tests.testbed import clusters, fixtures
from tests.testbed.machine import process

pytestmark = pytest.mark.testbed

USER = f"system:serviceaccount:{SPACE}:{NAME}"
OBSERVE = "mode=observe,image.pullPolicy=Never,record.storageClass=ssd"


@pytest.fixture(scope="module")
def home(kubernetes_version):
    fixtures.require(real_nodes=True)
    with clusters.Cluster(clusters.Options(kubernetes_version, real_nodes=1, audited=USER)).start() as started:
        helm(started, "install", "muster", CHART, "--create-namespace", "--set", OBSERVE)
        yield started


def run_job(home, name):
    create(home, "Job", name, {"parallelism": 2, "completions": 2, "template": {"spec": pod_spec(3, 2)}})
    home.kubectl("wait", "--for=condition=Complete", f"job/{name}", "--timeout=110s")


def test_it_records_across_a_kill_and_writes_nothing(home, tmp_path):
    gpus = {"status": {"capacity": {"nvidia.com/gpu": "8"}, "allocatable": {"nvidia.com/gpu": "8"}}}
    home.kubectl("patch", "node", "real-0", "--subresource=status", "--type=merge", "-p", json.dumps(gpus))
    create(
        home, "Pod", "target", pod_spec(0, hostNetwork=True), namespace=SPACE, labels={"app.kubernetes.io/name": NAME}
    )
    observer = start(home, tmp_path / "record")
    create(home, "Pod", "lasts", pod_spec(0, 1))
    run_job(home, "first")
    home.kubectl("-n", SPACE, "wait", "--for=condition=Ready", "pod/target", "--timeout=110s")
    said = muster(home, "report")
    assert said.code == 0 and said.out.startswith("Muster would gain nothing"), said

    observer.kill()
    run_job(home, "meanwhile")
    start(home, tmp_path / "record")
    said = muster(home, "report", "-o", "json", "--save", tmp_path / "saved")
    assert said.code == 0, said
    assert (said.json["gpus"], said.json["jobs"]["recorded"], len(said.json["gaps"])) == (8, 3, 1)
    rows = (tmp_path / "saved/trace.csv").read_text().splitlines()[1:]
    assert sorted(row.partition("#")[0] for row in rows) == [
        "default/job-first",
        "default/job-meanwhile",
        "default/pod-lasts",
    ]
    assert muster(home, "doctor").out.startswith("ok       observer     target is recording")

    calls = list(home.control.audit.calls())
    assert {call.verb for call in calls} == {"list", "watch"} and all(call.allowed for call in calls)

    said = muster(home, "report", "--as", USER)
    assert said.code == 3 and "get and create on pods/portforward" in said.err, said
    home.parts.stop(NAME)
    said = muster(home, "report")
    assert said.code == 3 and "kubectl muster doctor says whether the observer runs" in said.err, said


def test_missing_permissions_are_named(home, tmp_path):
    role = json.loads(home.kubectl("get", "clusterrole", NAME, "-o", "json"))
    rules = [rule for rule in role["rules"] if rule["resources"] != ["jobs"]]
    rules = [rule | {"verbs": ["list"]} if rule["resources"] == ["statefulsets"] else rule for rule in rules]
    home.kubectl("patch", "clusterrole", NAME, "--type=merge", "-p", json.dumps({"rules": rules}))
    for _ in process.until(patient(20)):
        if home.kubectl("auth", "can-i", "list", "jobs", "-A", "--as", USER, check=False).startswith("no"):
            break
    done = subprocess.run(command(home, tmp_path, 0), capture_output=True, text=True, timeout=patient(60), check=False)
    assert done.returncode == 1
    assert "missing RBAC permissions in all namespaces: watch statefulsets.apps, list jobs.batch; add" in done.stderr


def upgrade(home, values, *words):
    return helm(
        home, "upgrade", "muster", CHART, "--force-conflicts", "--set", f"image.pullPolicy=Never,{values}", *words
    )


def hooks(home):
    """Return the objects of the hook that runs before an upgrade to mode=observe."""
    every = (
        yaml.safe_load(hook["manifest"])
        for hook in json.loads(upgrade(home, OBSERVE, "--dry-run=server", "-o=json"))["hooks"]
    )
    return [item for item in every if item["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"]


def test_to_scheduling_and_back(home):
    """No image is on the node, so the hook's command runs here, with the hook's account."""

    async def leave():
        account = f"system:serviceaccount:{SPACE}:muster-leave"
        async with await client.Client.connect(home.kubeconfig, acting_as=account) as api:
            await removal.leave(api, "muster-scheduler", print, removal.Options(SPACE, True, True))

    async def leftovers():
        async with await client.Client.connect(home.kubeconfig) as api:
            pod = {"metadata": {"name": "", "namespace": ""}, "spec": {}}
            return [finding.verdict async for finding in observer_findings.examine(api, [pod])][-1]

    claim = "-n", SPACE, "get", "pvc", "muster-record", "-o", "jsonpath={.metadata.uid}/{.metadata.deletionTimestamp}"
    before = home.kubectl(*claim)
    assert not hooks(home), "an observer's own upgrade needs no permission to write"
    upgrade(home, "mode=schedule,scheduler.replicas=0")
    create(home, "Pod", "waits", pod_spec(0, schedulingGates=[{"name": names.GATE}]))
    assert asyncio.run(leftovers()) == "fail"
    home.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(item for item in hooks(home) if item["kind"] != "Job"))
    asyncio.run(leave())
    assert "in the PersistentVolumeClaim muster-record" in upgrade(home, "mode=observe", "--no-hooks")
    assert asyncio.run(leftovers()) == "ok" and home.kubectl(*claim) == before
    assert home.kubectl("-n", SPACE, "get", "deployments,daemonsets", "-o", "name").split() == [
        f"deployment.apps/{NAME}"
    ]

    home.kubectl("-n", SPACE, "delete", "pvc", "muster-record")
    assert "in the ConfigMap muster-record-backup" in upgrade(home, "mode=observe", "--dry-run=server")
