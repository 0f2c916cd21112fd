"""`doctor` warns about priorities only while the installed scheduler may have preemption off."""

import pytest

from scheduler.common import scheduler_client
from scheduler.common.apiserver import paths
from scheduler.kubectl import examinations, health_checks
from tests.support import live

ON = {"env": [{"name": "MUSTER_PREEMPT", "value": "execute"}]}


async def healthy(*_):
    for finding in ():
        yield finding


@pytest.mark.parametrize(
    ("containers", "cause"),
    [
        ([{}], ""),
        ([ON, ON], ""),
        ([{"args": ["run", "--preempt", "execute"]}], ""),
        ([ON | {"args": ["--preempt=offer"]}], "preemption is off, so"),
        ([{"args": ["--config=settings.yaml"]}], "unless preemption is on,"),
        ([{"args": ["--preempt=never"]}, {}], "unless preemption is on,"),
    ],
)
async def test_doctor_reads_the_setting_from_the_pods(tmp_path, monkeypatch, containers, cause):
    monkeypatch.setattr(health_checks, "examine", healthy)
    async with live.cluster(tmp_path, "") as home:
        await home.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
        urgent = {"metadata": {"name": "urgent"}, "value": 1000}
        await home.api.create(paths.of("scheduling.k8s.io/v1", "priorityclasses"), urgent)
        for number, container in enumerate(containers):
            metadata = {"name": f"replica-{number}", "labels": {"app.kubernetes.io/name": "muster-scheduler"}}
            spec = {"containers": [{"name": "main", "image": "muster-scheduler"} | container]}
            await home.api.create(paths.of("v1", "pods", "muster-system"), {"metadata": metadata, "spec": spec})
        answer = await examinations.examined(scheduler_client.Location(kubeconfig=home.kubeconfig), None)
    found = [each["observation"] for each in answer["findings"] if each["subject"] == "priorities"]
    assert [text.partition(" these ")[0] for text in found] == ([cause] if cause else [])
    assert all(text.endswith("urgent (1000)") for text in found)
