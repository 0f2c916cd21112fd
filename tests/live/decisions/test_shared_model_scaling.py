"""KEDA scales the model of docs/guides/shared-model.md, with the guide's ScaledObject and the router's real concurrency."""

import asyncio
import json
from collections.abc import Iterator

import pytest
import yaml

from scheduler.common.apiserver import client
from tests.gateway.envoy_gateway import controllers
from tests.live.decisions import scalers, shared_models
from tests.testbed.parts import prometheus

pytestmark = [
    pytest.mark.testbed,
    pytest.mark.timeout(3000),
]  # the first run compiles KEDA, Envoy Gateway and the router
agents, until = shared_models.agents, shared_models.until

SLOTS = 64


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[shared_models.Stage]:
    with shared_models.staged(tmp_path_factory.mktemp("scaled-model"), SLOTS, with_keda=True) as made:
        yield made


async def apply_scaled_object(stage: shared_models.Stage) -> None:
    """Start Prometheus and Muster's scaler, and put their addresses into the guide's ScaledObject."""
    scaled = yaml.safe_load((shared_models.EXAMPLES / "shared-model/scaled-object.yaml").read_text())
    load, capacity = (trigger["metadata"] for trigger in scaled["spec"]["triggers"])
    job = prometheus.static("router", f"127.0.0.1:{stage.router.metrics_port}")
    load["serverAddress"] = prometheus.start(stage.home.parts, stage.folder / "prometheus", [job]).url
    async with await client.Client.connect(stage.home.kubeconfig) as api:
        capacity["scalerAddress"], _ = await scalers.start(stage.site, api)
    controllers.apply(stage.home, scaled)


def autoscaler_status(stage: shared_models.Stage) -> tuple[str, int] | None:
    """Return the formula's value for each replica, and the replicas that the HorizontalPodAutoscaler wants."""
    for item in json.loads(stage.home.kubectl("-n", "ml", "get", "hpa", "-o", "json"))["items"]:
        for metric in item["status"].get("currentMetrics") or ():
            if "external" in metric:
                return metric["external"]["current"]["averageValue"], item["status"]["desiredReplicas"]
    return None


async def test_training_is_preempted_only_when_requests_wait(
    stage: shared_models.Stage, agents: shared_models.Agents
) -> None:
    stage.home.kubectl("apply", "-f", "-", stdin=shared_models.TRAINING)
    training = await until(lambda: stage.pods("train", "job-name=train"))
    [old], running = stage.pods("ml", "app=chat"), agents.begin(SLOTS // 4, "research", hold="peak")
    await apply_scaled_object(stage)
    await until(lambda: autoscaler_status(stage) == ("250m", 1), 90)
    assert stage.pods("train", "job-name=train") == training

    running += agents.begin(SLOTS - len(running), "research", hold="peak")
    await until(lambda: autoscaler_status(stage) == ("1", 1))
    assert (stage.router.queued(), stage.pods("train", "job-name=train")) == (0, training)

    answers = await asyncio.gather(*agents.begin(10, "sales"))
    [new] = set(stage.pods("ml", "app=chat")) - {old}
    assert (answers, stage.pods("train", "job-name=train")) == ([new] * 10, [])
    agents.released["peak"].set()
    assert await asyncio.gather(*running) == [old] * SLOTS
