"""A small fleet behind the extender, and a server that listens."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

from scheduler.common.http import extender_messages, tls
from scheduler.core.model import node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots
from scheduler.endpoints import server
from scheduler.endpoints.extender import answers
from scheduler.endpoints.webhook.pod_rules import extended_requests
from scheduler.inputs import policies
from tests.core.placement import fleets
from tests.patience import patient
from tests.testbed.machine import ports

GOLDEN = Path(__file__).parents[1] / "testbed" / "assumptions" / "golden"
RESOURCE = "muster.dev/gpu"


def wanted(pod: extender_messages.Pod) -> requests.PodRequest | None:
    """Read a pod's whole GPUs from `RESOURCE`, in place of the scheduler's view of the cluster."""
    containers = pod.spec.containers if pod.spec else None
    gpus = extended_requests.total(pod.key, containers or (), (), RESOURCE) // 1000
    return requests.PodRequest(gpus=gpus, nodes=node_constraints.EVERYWHERE) if gpus else None


def decided(count: int = 3, kind: str = "a100-pcie-pairs", policy: str = "muster") -> answers.ExtenderAnswers:
    """Return decisions over machines `n-0`, `n-1`, ... with nothing placed."""
    built = {f"n-{i}": catalog.build_node_of_model(kind, f"n-{i}") for i in range(count)}
    fleet = fleets.fleet(dict.fromkeys(built, ("b", "r")), built)
    score = scorings.compile_scoring(policies.load(policy), fleet)
    return answers.ExtenderAnswers(snapshots.empty(fleet), score, {}, {}, wanted)


def pod(gpus: int | str | None = None, uid: str = "u") -> extender_messages.Pod:
    """Return a pod that asks for some GPUs through the extended resource."""
    resources = extender_messages.Resources() if gpus is None else extender_messages.Resources(limits={RESOURCE: gpus})
    return extender_messages.Pod(
        extender_messages.Metadata("w", "ml", uid), extender_messages.PodSpec([extender_messages.Container(resources)])
    )


def body(names: Sequence[str], gpus: int | str | None = None, uid: str = "u") -> bytes:
    """Return a request of filter or prioritize as kube-scheduler sends it."""
    containers = [{"name": "main", "resources": {} if gpus is None else {"limits": {RESOURCE: gpus}}}]
    metadata = {"name": "w", "namespace": "ml", "uid": uid}
    asked_pod = {"metadata": metadata, "spec": {"containers": containers}, "status": {}}
    return json.dumps({"Pod": asked_pod, "Nodes": None, "NodeNames": list(names)}).encode()


@contextlib.asynccontextmanager
async def listening(face: server.Routes, files: tls.Tls | None = None) -> AsyncIterator[str]:
    """Serve until the end of the block; yields the base URL."""
    port = ports.one()
    served = server.listening(face, "127.0.0.1", port, files)
    task = asyncio.create_task(served.serve())
    try:
        async with asyncio.timeout(patient(10)):
            while not served.started:
                assert not task.done(), "the server ended before it listened"
                await asyncio.sleep(0.01)
        yield f"http{'s' if files else ''}://127.0.0.1:{port}"
    finally:
        served.should_exit = True
        async with asyncio.timeout(patient(15)):
            await task


def golden(name: str) -> dict[str, Any]:
    """Return a request that a real kube-scheduler sent."""
    return json.loads((GOLDEN / name).read_text())
