"""The driver's manifests: what real servers take, what its account may do, and that they agree with its settings."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from click import testing

from dra_driver import cli, config, ownership_observer
from dra_driver.claims import allocated_claims, device_configs
from dra_driver.commands import doctor
from scheduler.common.apiserver import client, errors, paths
from scheduler.inputs.claims import device_catalog
from tests.driver import host
from tests.patience import patient
from tests.support import fleets
from tests.testbed import bodies, clusters
from tests.testbed.parts import kubeconfig

DEPLOY = Path(__file__).parents[3] / "deploy/driver"
FILES = yaml.safe_load((DEPLOY / "kustomization.yaml").read_text())["resources"]
SPACE, ACCOUNT = "muster-system", "muster-dra-driver"
SLICES = paths.of(paths.RESOURCE, "resourceslices")
PLURALS = {
    "Namespace": "namespaces",
    "ConfigMap": "configmaps",
    "ResourceQuota": "resourcequotas",
    "ServiceAccount": "serviceaccounts",
    "ClusterRole": "clusterroles",
    "ClusterRoleBinding": "clusterrolebindings",
    "Role": "roles",
    "RoleBinding": "rolebindings",
    "ValidatingAdmissionPolicy": "validatingadmissionpolicies",
    "ValidatingAdmissionPolicyBinding": "validatingadmissionpolicybindings",
    "DeviceClass": "deviceclasses",
    "DaemonSet": "daemonsets",
    "NetworkPolicy": "networkpolicies",
}


def manifests() -> Iterator[dict[str, Any]]:
    for file in FILES:
        yield from yaml.safe_load_all((DEPLOY / file).read_text())


def daemonset() -> dict[str, Any]:
    return next(obj for obj in manifests() if obj["kind"] == "DaemonSet")


def container() -> dict[str, Any]:
    first: dict[str, Any] = daemonset()["spec"]["template"]["spec"]["containers"][0]
    return first


def variables() -> dict[str, str]:
    """Return the settings that every command in the container has, also one that kubectl exec runs."""
    of_pod = {"spec.nodeName": "real-0", "metadata.uid": "u", "metadata.namespace": "muster-system"}
    return {
        each["name"]: each["value"] if "value" in each else of_pod[each["valueFrom"]["fieldRef"]["fieldPath"]]
        for each in container()["env"]
    }


def test_doctor_needs_no_option_in_the_pod(monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[config.Config] = []
    monkeypatch.setattr(doctor, "run", lambda settings, as_json, **_: given.append(settings))
    assert testing.CliRunner().invoke(cli.main, ["doctor"], env=variables()).exit_code == 0
    assert (given[0].node_name, given[0].root) == ("real-0", Path("/host"))


def test_every_argument_is_a_setting_and_every_path_is_mounted() -> None:
    given = dict(item.removeprefix("--").split("=", 1) for item in container()["args"])
    settings = {name.replace("-", "_"): value for name, value in given.items()}
    settings |= {name[7:].lower(): value for name, value in variables().items() if name.startswith("MUSTER_")}
    assert settings.keys() <= config.Config.model_fields.keys()
    known = config.Config(**{**settings, "node_name": "n", "pod_uid": "u"})
    mounts = {item["mountPath"]: item for item in container()["volumeMounts"]}
    volumes = {item["name"]: item for item in daemonset()["spec"]["template"]["spec"]["volumes"]}
    for path in (known.registry, known.plugins, known.cdi, known.pod_resources.parent):
        volume = volumes[mounts[str(path)]["name"]]
        assert volume["hostPath"]["path"] == str(path), "the kubelet is told this path: it is the same on the host"
    assert str(known.root) in mounts and known.library is None, "it is looked for below the root"
    assert known.http_address[1] == container()["ports"][0]["containerPort"]


def test_an_upgrade_never_leaves_a_node_without_a_driver() -> None:
    rolling = daemonset()["spec"]["updateStrategy"]["rollingUpdate"]
    assert rolling == {"maxSurge": 1, "maxUnavailable": 0}
    assert "--pod-uid=$(POD_UID)" in container()["args"] and variables()["POD_UID"] == "u"


def test_a_cluster_that_limits_critical_pods_lets_the_driver_run() -> None:
    """As GKE does: it refuses them in a namespace without a quota for their priority."""
    quota = next(obj for obj in manifests() if obj["kind"] == "ResourceQuota")
    pod = daemonset()["spec"]["template"]["spec"]
    (scope,) = quota["spec"]["scopeSelector"]["matchExpressions"]
    assert scope["scopeName"] == "PriorityClass" and pod["priorityClassName"] in scope["values"]
    assert quota["metadata"]["namespace"] == daemonset()["metadata"]["namespace"]


EXAMPLES = sorted((DEPLOY / "examples").glob("*.yaml"))


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.stem)
def test_an_example_asks_for_devices_that_a_machine_publishes(path: Path) -> None:
    """Classes, selectors and configuration of each example, by the code of the driver and of the scheduler."""
    template, pod = yaml.safe_load_all(path.read_text())
    devices = template["spec"]["spec"]["devices"]
    classes = {item["metadata"]["name"]: item for item in manifests() if item["kind"] == "DeviceClass"}
    for request in devices["requests"]:
        exact = request["exactly"]
        chosen = [*classes[exact["deviceClassName"]]["spec"]["selectors"], *exact.get("selectors", [])]
        wanted = device_catalog.DeviceFilter(tuple(item["cel"]["expression"] for item in chosen), ())
        assert fleets.told(host.machine("dgx-a100", mig_gpus=(0,))).catalog().match(wanted).most > 0, request["name"]
    for given in devices.get("config", ()):
        opaque = given["opaque"]
        device_configs.decode(
            allocated_claims.Opaque("config", "FromClaim", tuple(given["requests"]), opaque["parameters"])
        )
    assert [item["resourceClaimTemplateName"] for item in pod["spec"]["resourceClaims"]] == [
        template["metadata"]["name"]
    ]


async def test_manifests_and_examples_are_accepted_as_they_are(cluster: clusters.Cluster) -> None:
    texts = [(DEPLOY / file).read_text() for file in FILES] + [path.read_text() for path in EXAMPLES]
    space = f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: {SPACE}}}\n"
    await asyncio.to_thread(cluster.kubectl, "apply", "-f", "-", stdin=space)
    said = await asyncio.to_thread(cluster.kubectl, *clusters.TRY_APPLY, stdin="\n---\n".join(texts))
    assert len(said.split()) == sum(len(list(yaml.safe_load_all(text))) for text in texts)


async def install(api: client.Client) -> None:
    """Apply all manifests with every field checked; what is there stays."""
    for obj in manifests():
        path = paths.of(obj["apiVersion"], PLURALS[obj["kind"]], obj["metadata"].get("namespace", ""))
        try:
            await api.create(path, obj, fieldValidation="Strict")
        except errors.ApiError as error:
            if not error.exists:
                raise


@contextlib.asynccontextmanager
async def as_driver(
    api: client.Client, home: clusters.Cluster, node: str, folder: Path
) -> AsyncIterator[client.Client]:
    """Act with a token of the driver's account that is bound to a pod on a node, as the kubelet mounts it."""
    name = f"acts-on-{node}"
    body = bodies.pod(name, node=node)
    body["spec"]["serviceAccountName"] = ACCOUNT
    made = await api.create(paths.of("v1", "pods", SPACE), body)
    await until_bound(api, name)
    bound = {"kind": "Pod", "apiVersion": "v1", "name": name, "uid": made["metadata"]["uid"]}
    asked = {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {"expirationSeconds": 3600, "boundObjectRef": bound},
    }
    token = await api.create(paths.of("v1", "serviceaccounts", SPACE, ACCOUNT, "token"), asked)
    path = folder / f"{node}.kubeconfig"
    kubeconfig.write(path, home.server, home.authority.ca, token["status"]["token"])
    try:
        async with await client.Client.connect(path) as driver:
            yield driver
    finally:
        await api.delete(paths.of("v1", "pods", SPACE, name), grace_s=0)


def piece(name: str, node: str, driver: str = "gpu.muster.dev") -> dict[str, Any]:
    return bodies.resource_slice(name, driver, node, ["gpu-0"])


async def test_the_account_may_do_its_work_on_its_own_node_only(real_nodes: clusters.Cluster, tmp_path: Path) -> None:
    async with await client.Client.connect(real_nodes.kubeconfig) as api:
        await install(api)
        async with as_driver(api, real_nodes, "real-0", tmp_path) as driver:
            made = await until_allowed(driver, piece("of-real-0", "real-0"))
            made["spec"]["pool"]["generation"] = 2
            await driver.replace(f"{SLICES}/of-real-0", made)
            await driver.list(SLICES, fieldSelector="spec.nodeName=real-0")
            said = await until_refused(api, driver, piece("strange", "real-1"))
            assert "the driver of node real-0 may write slices of that node only" in said
            said = await until_refused(api, driver, piece("foreign", "real-0", "other.example.com"))
            assert "the driver may write slices of gpu.muster.dev only" in said
            await api.create(SLICES, piece("of-real-1", "real-1"))
            with pytest.raises(errors.ApiError, match="of that node only"):
                await driver.delete(f"{SLICES}/of-real-1")
            await api.delete(f"{SLICES}/of-real-1")
            await driver.get(paths.of("v1", "nodes", name="real-0"))
            await driver.list(paths.of(paths.RESOURCE, "resourceclaims"))
            assert await may(driver, "list", "resourceclaims", paths.RESOURCE)
            assert (await ownership_observer.observe(driver, "real-0")).known
            for kind in ("nodes", "pods"):
                assert await may(driver, "watch", kind) and not await may(driver, "patch", kind)
            assert not await may(driver, "list", "secrets", namespace=SPACE)
            await driver.delete(f"{SLICES}/of-real-0")


async def may(driver: client.Client, verb: str, resource: str, group: str = "", namespace: str = "") -> bool:
    """Ask the server what its authorizer says of the account; a request that it bars would be in the audit log of all drivers."""
    asked = {"verb": verb, "group": group.partition("/")[0], "resource": resource, "namespace": namespace}
    body = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": asked},
    }
    review = await driver.create(paths.of("authorization.k8s.io/v1", "selfsubjectaccessreviews"), body)
    return bool(review["status"]["allowed"])


async def until_bound(api: client.Client, name: str) -> None:
    """Wait until a pod is on its node: a token that is made before names no node."""
    async with asyncio.timeout(patient(30)):
        while not (await api.get(paths.of("v1", "pods", SPACE, name)))["spec"].get("nodeName"):
            await asyncio.sleep(0.05)


async def until_refused(api: client.Client, driver: client.Client, body: dict[str, Any]) -> str:
    """Create a slice until the policy refuses it, and return its message; a policy that is seconds old may not hold yet."""
    for _ in range(300):
        try:
            await driver.create(SLICES, body)
        except errors.ApiError as error:
            return str(error)
        await api.delete(f"{SLICES}/{body['metadata']['name']}")
        await asyncio.sleep(0.1)
    raise AssertionError(f"the policy never refused {body['metadata']['name']}")


async def until_allowed(driver: client.Client, body: dict[str, Any]) -> dict[str, Any]:
    """Create a slice; a role and a policy that are seconds old may not be known to the server yet."""
    for _ in range(100):
        try:
            created: dict[str, Any] = await driver.create(SLICES, body)
            return created
        except errors.ApiError as error:
            if error.status != 403:
                raise
            refusal = error
        await asyncio.sleep(0.1)
    raise refusal
