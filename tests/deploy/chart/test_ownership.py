"""Which devices a release owns, and what a real API server then refuses to schedulers that ignore taints."""

import json
from collections.abc import Iterator

import pytest
import yaml

from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import claims, names
from tests import patience
from tests.deploy.chart.releases import SPACE, helm
from tests.support.tolerations import TOLERATIONS
from tests.testbed import clusters, fixtures
from tools import manifests

NVIDIA = "gpu.nvidia.com"
CLAIMS = paths.of(paths.RESOURCE, "resourceclaims", "default")
pytestmark = fixtures.NEWEST_ONLY


@pytest.fixture
def home(control_plane: clusters.Cluster) -> Iterator[clusters.Cluster]:
    yield control_plane
    helm(control_plane, "uninstall", "muster", "--no-hooks", "--wait")
    control_plane.kubectl("delete", "resourceclaims", "--all", "--wait=false")


def owned_after(home, *values):
    """Install or upgrade with just these values, and return the selectors of the rules."""
    helm(home, "upgrade", "--install", "muster", str(manifests.CHART), "--create-namespace", "--reset-values", *values)
    rules = json.loads(home.kubectl("get", "devicetaintrules", "-o", "json"))["items"]
    return sorted("/".join(rule["spec"]["deviceSelector"].values()) for rule in rules)


def handing_over(nodes):
    return "--set-json", f"ownedNodes={json.dumps({NVIDIA: nodes})}"


def test_another_driver_s_devices_are_owned_on_request_and_an_upgrade_keeps_them(home):
    without = "--set", "driver.enabled=false"
    assert owned_after(home, *without) == []
    assert owned_after(home, *without, "--set", "ownership=true") == [NVIDIA], "the rule that f5088670 made unasked"
    assert owned_after(home, *without) == [NVIDIA]
    assert owned_after(home, *without, *handing_over(["a", "b"])) == [f"{NVIDIA}/a", f"{NVIDIA}/b"]
    assert owned_after(home, *handing_over("all")) == [claims.DRIVER, NVIDIA]
    assert owned_after(home, *without) == []


async def test_only_muster_allocates_owned_devices_unless_a_request_tolerates_the_taint(home):
    owned_after(home, *handing_over(["a"]))
    rule = {"apiGroups": ["resource.k8s.io"], "verbs": ["update", "patch"]}
    role = {"kind": "ClusterRole", "rules": [rule | {"resources": ["resourceclaims/status", "resourceclaims/binding"]}]}
    binding = {"kind": "ClusterRoleBinding", "subjects": [{"kind": "User", "name": "volcano"}]}
    binding["roleRef"] = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "volcano"}
    common = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "volcano"}}
    home.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all([common | role, common | binding]))
    muster = f"system:serviceaccount:{SPACE}:muster-scheduler"

    async def refusal(user, driver, pool, alternative=False, **toleration):
        """Allocate a new claim as a user, and return why that was refused; "" if it was not."""
        way = {"deviceClassName": driver, "tolerations": [toleration] if toleration else []}
        request = {"name": "gpu"} | ({"firstAvailable": [{"name": "any", **way}]} if alternative else {"exactly": way})
        metadata = {"generateName": "c-", "finalizers": [names.CLAIM_FINALIZER]}
        async with await client.Client.connect(home.kubeconfig) as api:
            claim = await api.create(CLAIMS, {"metadata": metadata, "spec": {"devices": {"requests": [request]}}})
        row = {"request": "gpu/any" if alternative else "gpu", "driver": driver, "pool": pool, "device": "gpu-0"}
        claim["status"] = {"allocation": {"devices": {"results": [row]}}}
        async with await client.Client.connect(home.kubeconfig, acting_as=user) as api:
            try:
                await api.replace(f"{CLAIMS}/{claim['metadata']['name']}/status", claim)
            except errors.ApiError as error:
                return error.message
        return ""

    async def is_in_force():
        return "a/gpu-0 has the taint muster.dev/owned, so only Muster" in await refusal("volcano", NVIDIA, "a")

    await patience.until(is_in_force)
    assert "only Muster allocates" in await refusal("volcano", claims.DRIVER, "n")
    for toleration, tolerates in TOLERATIONS:
        for alternative in (False, True):
            said = await refusal("volcano", claims.DRIVER, "n", alternative, **toleration)
            assert said == "" if tolerates else "only Muster allocates" in said, toleration
    assert "only Muster allocates" in await refusal("volcano", claims.DRIVER, "n", alternative=True)
    assert await refusal("volcano", NVIDIA, "b") == await refusal("volcano", "gpu.amd.com", "a") == ""
    assert await refusal(muster, claims.DRIVER, "n") == await refusal(muster, NVIDIA, "a") == ""
