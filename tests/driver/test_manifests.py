"""What the manifests give the driver's pod."""

from pathlib import Path

import yaml

DAEMON_SET = Path(__file__).parents[2] / "deploy/driver/daemonset.yaml"


def test_the_pod_sees_the_processes_of_the_node() -> None:
    """The GPU driver lists those of the caller's PID namespace alone; without them a GPU in use would look idle."""
    documents = yaml.safe_load_all(DAEMON_SET.read_text())
    (pod,) = (document["spec"]["template"]["spec"] for document in documents if document["kind"] == "DaemonSet")
    assert pod["hostPID"] is True


def test_the_driver_may_watch_its_node_for_the_rails_and_read_a_pod_for_its_pairs() -> None:
    documents = yaml.safe_load_all(DAEMON_SET.with_name("rbac.yaml").read_text())
    rules = [rule for document in documents if document["kind"] == "ClusterRole" for rule in document["rules"]]
    allowed = {(kind, verb) for rule in rules for kind in rule["resources"] for verb in rule["verbs"]}
    assert {("nodes", "list"), ("nodes", "watch"), ("pods", "get")} <= allowed
