"""The policy by which the API server refuses a forged plan, also while Muster is down."""

import pytest
import yaml
from cel_expr_python import cel

from scheduler.core.model import names
from tools import manifests

FOLDER = manifests.DEPLOY / "scheduler"
AUTHORIZER = "authorizer.group('muster.dev').resource('gangplacements').check('create').allowed()"
PLANNED, OTHER = {"annotations": {names.PLANNED_RANK: "0"}}, {"annotations": {"note": "x"}}
GPU = {"containers": [{"resources": {"limits": {"cpu": "1", "nvidia.com/gpu": "8"}}}]}
PLAIN = {"containers": [{"name": "main"}]}


def is_refused(metadata, spec, before=None, groups=("system:authenticated",), may_plan=False):
    policy, _ = yaml.safe_load_all((FOLDER / "planned-rank.yaml").read_text())
    [condition] = policy["spec"]["matchConditions"]
    request = {"operation": "CREATE" if before is None else "UPDATE", "userInfo": {"groups": list(groups)}}
    values = {"request": request, "object": {"metadata": metadata, "spec": spec}, "oldObject": {"metadata": before}}
    config = cel.NewEnvConfigFromYaml("extensions: [{name: optional}]")
    known = cel.NewEnv(config=config, variables=dict.fromkeys(values, cel.Type.DYN))
    expression = condition["expression"].replace(AUTHORIZER, str(may_plan).lower())
    return known.compile(expression).eval(known.Activation(values)).value()


def test_the_policy_is_installed_by_default():
    assert "planned-rank.yaml" in yaml.safe_load((FOLDER / "kustomization.yaml").read_text())["resources"]


@pytest.mark.parametrize(
    "spec",
    [
        GPU,
        GPU | {"nodeName": "any"},
        GPU | {"schedulingGates": [{"name": names.GATE}]},
        PLAIN | {"initContainers": GPU["containers"]},
        PLAIN | {"resourceClaims": [{"name": "gpu"}]},
    ],
)
@pytest.mark.parametrize("before", [None, {}, OTHER])
def test_only_muster_and_administrators_give_a_pod_with_devices_a_rank(spec, before):
    assert is_refused(PLANNED, spec, before) is True
    assert is_refused(PLANNED, spec, before, may_plan=True) is False
    assert is_refused(PLANNED, spec, before, groups=["system:serviceaccounts:muster-system"]) is False


@pytest.mark.parametrize(
    ("metadata", "spec", "before"),
    [({}, GPU, None), (OTHER, GPU, None), (PLANNED, PLAIN, None), (PLANNED, GPU, PLANNED)],
)
def test_other_requests_pass(metadata, spec, before):
    assert is_refused(metadata, spec, before) is False
