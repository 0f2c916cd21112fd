"""The scaler's manifest: what the chart renders, with options that exist and the rights that its questions need."""

import json
import subprocess
from typing import Any

import pytest
import yaml

from muster_gateway.scaling import (
    disaggregated_roles,
    priority_classes,
    sandbox_pools,
    scaled_workloads,
    scaler_settings,
)
from scheduler.common import scheduler_client
from tests.testbed import build
from tools import manifests

FILE = manifests.DEPLOY / "scaler" / "scaler.yaml"


def objects() -> dict[str, Any]:
    return {item["kind"]: item for item in yaml.safe_load_all(FILE.read_text())}


@pytest.mark.testbed
def test_it_is_that_of_the_chart() -> None:
    argv = [str(build.binary("helm")), "template", "muster", str(manifests.CHART), "--namespace", manifests.NAMESPACE]
    argv += ["--skip-schema-validation", "--show-only", "templates/scaler/scaler.yaml", "--values", "-"]
    values = json.dumps({"scaler": {"enabled": True}})
    done = subprocess.run(argv, input=values, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert list(yaml.safe_load_all(FILE.read_text())) == [item for item in yaml.safe_load_all(done.stdout) if item]


def test_its_options_exist() -> None:
    [container] = objects()["Deployment"]["spec"]["template"]["spec"]["containers"]
    options = dict(argument.removeprefix("--").split("=") for argument in container["args"])
    read = scaler_settings.ScalerSettings.model_validate({key.replace("-", "_"): v for key, v in options.items()})
    assert read.scheduler.replace("$(NAMESPACE)", "muster-system") == scheduler_client.SERVICE
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    assert ports == {"keda": read.port, "metrics": read.metrics_port}


def test_it_may_read_every_workload_that_can_be_scaled() -> None:
    rules = [rule for rule in objects()["ClusterRole"]["rules"] if rule["verbs"] != ["create"]]
    readable = {(group, plural) for rule in rules for group in rule["apiGroups"] for plural in rule["resources"]}
    kinds = [
        *scaled_workloads.KINDS.values(),
        sandbox_pools.TEMPLATES,
        disaggregated_roles.SETS,
        priority_classes.CLASSES,
    ]
    assert readable == {(version.partition("/")[0], plural) for version, plural in kinds}


def test_openshift_admits_it_with_an_account_that_may_use_no_constraint_of_its_own() -> None:
    """Its default, ``restricted-v2``, takes no user or group but those that it gives itself."""
    pod = objects()["Deployment"]["spec"]["template"]["spec"]
    chosen = {**pod["securityContext"], **pod["containers"][0]["securityContext"]}
    assert chosen["runAsNonRoot"] and not {"runAsUser", "runAsGroup", "fsGroup"} & chosen.keys()
