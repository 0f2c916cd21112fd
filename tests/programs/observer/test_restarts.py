"""The decision log outlives the scheduler's pods, on a real control plane and kubelet, with the chart's permissions.

The programs run as processes of this machine. A pod with the observer's label on the machine's network is the target of
the port-forward. Each scheduler has a folder of its own, like its emptyDir.
"""

import json
import signal
import sys

import pytest
import yaml

from scheduler.core.model import names
from scheduler.programs.service.replica import log_senders
from scheduler.record import journals, replays
from tests.deploy.chart.releases import SPACE, helm
from tests.patience import patient
from tests.programs.observer import processes
from tests.testbed import clusters, fixtures
from tests.testbed.machine import ports, process
from tests.testbed.parts import kubeconfig

pytestmark = pytest.mark.testbed

VALUES = "--set", "image.pullPolicy=Never,scheduler.replicas=0,driver.enabled=false"
DEFAULT_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "example.com/disks",
}


@pytest.fixture(scope="module")
def home(kubernetes_version):
    fixtures.require(real_nodes=True)
    with clusters.Cluster(clusters.Options(kubernetes_version, real_nodes=1)).start() as started:
        helm(started, "install", "muster", processes.CHART, "--create-namespace", *VALUES)
        yield started


def start_scheduler(home, name, folder):
    token = home.kubectl("-n", SPACE, "create", "token", "muster-scheduler").strip()
    config = kubeconfig.write(home.folder / "scheduler.kubeconfig", home.server, home.authority.ca, token)
    options = f"--kubeconfig={config}", f"--identity={name}", "--host=127.0.0.1", f"--port={ports.one()}"
    argv = [sys.executable, "-m", "scheduler.programs.service.cli", "run", *options]
    return home.parts.start(name, [*argv, f"--audit-folder={folder / name}", "--audit-to-observer"])


def text(folder):
    terms = journals.terms(folder) if folder.exists() else []
    return b"".join(line for term in terms for line in journals.lines(folder, term))


def wait(condition):
    for _ in process.until(patient(60)):
        if condition():
            return
    pytest.fail("the condition was not met in time")


def submit(home, name, folder):
    """Create a pod, and wait until the scheduler that writes to `folder` has decided about it."""
    processes.create(home, "Pod", name, processes.pod_spec(0, 1, schedulingGates=[{"name": names.GATE}]))
    wait(lambda: f"default/pod-{name}".encode() in text(folder))


def test_the_log_outlives_an_upgrade_and_the_loss_of_a_leader(home, tmp_path):
    gpus = {"status": {"capacity": {"nvidia.com/gpu": "8"}, "allocatable": {"nvidia.com/gpu": "8"}}}
    home.kubectl("patch", "node", "real-0", "--subresource=status", "--type=merge", "-p", json.dumps(gpus))
    first = start_scheduler(home, "first", tmp_path)
    submit(home, "unobserved", tmp_path / "first")
    labels = {"app.kubernetes.io/name": processes.NAME}
    processes.create(home, "Pod", "target", processes.pod_spec(0, hostNetwork=True), namespace=SPACE, labels=labels)
    volume, collected = tmp_path / "volume", tmp_path / "volume" / "decisions"
    processes.start(home, volume)
    wait(lambda: b"pod-unobserved" in text(collected))

    # An upgrade: the observer is away while the leader terminates, and the next leader does not wait for it.
    second = start_scheduler(home, "second", tmp_path)
    home.parts.stop(processes.NAME)
    submit(home, "last", tmp_path / "first")
    first.popen.send_signal(signal.SIGTERM)
    submit(home, "next", tmp_path / "second")
    assert first.popen.poll() is None and b"pod-last" not in text(collected)
    processes.start(home, volume)
    assert first.popen.wait(patient(60)) == 0
    assert text(collected).startswith(text(tmp_path / "first"))

    wait(lambda: b"pod-next" in text(collected))
    third = start_scheduler(home, "third", tmp_path)
    second.kill()
    submit(home, "after", tmp_path / "third")
    wait(lambda: b"pod-after" in text(collected))
    said = processes.muster(home, "decisions", tmp_path / "saved")
    assert said.code == 0, said
    terms = journals.terms(tmp_path / "saved")
    assert [term.partition("-")[2] for term in terms] == ["first", "second", "third"]
    replayed = [replays.replay(tmp_path / "saved", term) for term in terms]
    assert all(each.difference is None and each.starts for each in replayed)

    said = processes.muster(
        home, "decisions", tmp_path / "refused", "--as", f"system:serviceaccount:{SPACE}:muster-reader"
    )
    assert said.code == 3 and "pods/portforward" in said.err and not (tmp_path / "refused").exists(), said

    # The observer is turned off, so the leader has nothing to wait for.
    home.kubectl("-n", SPACE, "delete", "pod", "target", "--force")
    home.kubectl("-n", SPACE, "delete", "rolebinding", "muster-scheduler-decisions")
    submit(home, "alone", tmp_path / "third")
    third.popen.send_signal(signal.SIGTERM)
    assert third.popen.wait(log_senders.SHUTDOWN_WAIT_S - 30) == 0


def test_helm_claims_a_volume_once_the_cluster_has_a_default_class(home):
    def volume():
        deployment = json.loads(home.kubectl("-n", SPACE, "get", "deployment", processes.NAME, "-o", "json"))
        return deployment["spec"]["template"]["spec"]["volumes"][0]

    assert "emptyDir" in volume() and not home.kubectl("-n", SPACE, "get", "pvc", "-o", "name")
    account = f"--as=system:serviceaccount:{SPACE}:{processes.NAME}"
    backup = "-n", SPACE, "patch", "configmap", "muster-record-backup", "-p", '{"binaryData": {"a": "YQ=="}}', account
    home.kubectl(*backup)
    home.kubectl("create", "-f", "-", stdin=yaml.safe_dump(DEFAULT_CLASS))
    helm(home, "upgrade", "muster", processes.CHART, "--reuse-values", "--force-conflicts")
    assert volume()["persistentVolumeClaim"] == {"claimName": "muster-record"}
    assert "no change" in home.kubectl(*backup), "the record moves to the volume"
    claim = json.loads(home.kubectl("-n", SPACE, "get", "pvc", "muster-record", "-o", "json"))
    assert claim["spec"]["accessModes"] == ["ReadWriteOnce"]
