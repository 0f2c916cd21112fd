"""The files of docs/guides/shared-model.md fit each other. tests/live/decisions/test_shared_model.py runs them."""

import re
from typing import Any

import pytest
import yaml

from tests.gateway.envoy_gateway import controllers, translations

ROOT = controllers.ROOT
FOLDER = ROOT / "deploy/gateway/examples/shared-model"


def read(name: str) -> list[Any]:
    return list(yaml.safe_load_all((FOLDER / name).read_text()))


def router_plugin(reference: str) -> Any:
    [config] = read("router.yaml")
    [plugin] = [each for each in config["plugins"] if each.get("name", each["type"]) == reference]
    return plugin


@pytest.mark.regression
def test_tenants_take_turns_at_every_priority() -> None:
    [config] = read("router.yaml")
    bands = [config["flowControl"]["defaultPriorityBand"], *config["flowControl"].get("priorityBands", ())]
    assert {router_plugin(band["fairnessPolicyRef"])["type"] for band in bands} == {"round-robin-fairness-policy"}


@pytest.mark.regression
def test_keda_adds_a_replica_only_when_the_router_has_filled_the_others() -> None:
    [config], [scaled] = read("router.yaml"), read("scaled-object.yaml")
    slots = router_plugin(config["flowControl"]["saturationDetector"]["pluginRef"])["parameters"]["maxConcurrency"]
    modifiers = scaled["spec"]["advanced"]["scalingModifiers"]
    assert modifiers == {"formula": f"min(load / {slots}, capacity)", "target": "1"}


def test_keda_scales_the_deployment_of_the_guide_by_the_load_of_its_model() -> None:
    [scaled], [deployment] = read("scaled-object.yaml"), [i for i in read("model.yaml") if i["kind"] == "Deployment"]
    load, capacity = (trigger["metadata"] for trigger in scaled["spec"]["triggers"])
    name, [server] = deployment["metadata"]["name"], deployment["spec"]["template"]["spec"]["containers"]
    assert (scaled["spec"]["scaleTargetRef"]["name"], capacity["workload"]) == (name, f"Deployment/{name}")
    [model] = re.findall(r'model_name="(.*?)"', load["query"])
    assert f"--served-model-name={model}" in server["args"]
    assert load["ignoreNullValues"] == "false"  # else KEDA scales to zero while Prometheus has no samples


def test_the_reference_shows_the_scaled_object_of_the_guide() -> None:
    _comment, _, manifest = (FOLDER / "scaled-object.yaml").read_text().partition("\n")
    assert manifest in (ROOT / "docs/reference/autoscaling.md").read_text()


@pytest.mark.regression
def test_the_manifests_use_the_service_and_the_pool_that_the_chart_of_the_router_creates() -> None:
    """The chart names the Service RELEASE-epp, and refuses to install if the InferencePool exists."""
    items = translations.objects()
    assert [item for item in items if item["kind"] == "InferencePool"] == []
    policies = {item["metadata"]["name"]: item["spec"] for item in items if item["kind"] == "EnvoyExtensionPolicy"}
    assert controllers.router_installation()[1] in policies
    for pool, spec in policies.items():
        assert spec["extProc"][0]["backendRefs"] == [{"name": f"{pool}-epp", "port": 9002}]
