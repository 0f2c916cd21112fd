"""When the playground ends a pod."""

import pytest

from scheduler.common.apiserver import timestamps
from tools.playground import workloads

START = 1_800_000_000.0


def declaring(text):
    return {"annotations": {"muster.dev/expected-seconds": text}} if text else {}


@pytest.mark.parametrize(
    ("of_job", "of_pod", "restart", "after_s", "ends"),
    [
        ("1m", "", "Never", 59, False),
        ("1m", "", "Never", 60, True),
        ("1h", "90", "OnFailure", 90, True),
        ("1m", "", "Always", 9000, False),
        ("", "", "Never", 9000, False),
        ("soon", "", "Never", 9000, False),
    ],
)
def test_a_pod_ends_after_its_declared_time(of_job, of_pod, restart, after_s, ends):
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": "1", "controller": True}
    pod = {
        "metadata": {"ownerReferences": [owner], **declaring(of_pod)},
        "spec": {"restartPolicy": restart},
        "status": {"phase": "Running", "startTime": timestamps.timestamp(START)},
    }
    job = {"metadata": {"uid": "1", **declaring(of_job)}}
    assert list(workloads.due([pod], [job], START + after_s)) == [pod] * ends
