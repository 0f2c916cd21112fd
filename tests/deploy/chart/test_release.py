"""A release on a real API server: installed, upgraded, rolled back and removed by Helm, with the rights that it gives."""

import asyncio
import base64
import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml

from dra_driver.claim_lifecycle import imex_channels
from muster_gateway.audit import logs
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.certificates import secrets
from scheduler.controller.kueue import admission_check, quota_releases
from scheduler.core.model import names
from scheduler.kubectl import approvals
from scheduler.programs.installation import chart_defaults, removal
from tests.deploy.chart.releases import SPACE, helm
from tests.gateway import replicas
from tests.kubectl import plugin
from tests.patience import patient
from tests.released import stored
from tests.released.writers import interfaces
from tests.testbed import clusters, crds, fixtures
from tests.testbed.machine import process
from tools import manifests

NAME = "muster-scheduler"
KUEUE_KINDS = {"admissionchecks": "AdmissionCheck", "clusterqueues": "ClusterQueue", "workloads": "Workload"}
KUEUE_DEFINITIONS = [f"{plural}.kueue.x-k8s.io" for plural in KUEUE_KINDS]
pytestmark = fixtures.NEWEST_ONLY


@pytest.fixture(scope="module")
def home(control_plane: clusters.Cluster) -> Iterator[clusters.Cluster]:
    yield control_plane
    helm(control_plane, "uninstall", "muster", "--ignore-not-found", "--no-hooks", "--wait")
    control_plane.kubectl("delete", "pod", "waits", "--ignore-not-found")


def account(home: clusters.Cluster, name: str) -> client.Client:
    """Return a client that acts as an account of the release."""
    return client.Client.connect(home.kubeconfig, acting_as=f"system:serviceaccount:{SPACE}:{name}")


def bundles(home: clusters.Cluster) -> set[str]:
    configuration = json.loads(home.kubectl("get", "mutatingwebhookconfiguration", NAME, "-o", "json"))
    return {hook["clientConfig"].get("caBundle", "") for hook in configuration["webhooks"]}


def secret(home: clusters.Cluster) -> dict[str, str]:
    kept: dict[str, str] = json.loads(home.kubectl("-n", SPACE, "get", "secret", f"{NAME}-tls", "-o", "json")).get(
        "data", {}
    )
    return kept


async def test_a_release_from_its_installation_to_its_end(home: clusters.Cluster, tmp_path: Path) -> None:
    chart = str(manifests.CHART)
    said = helm(home, "install", "muster", chart, "--create-namespace")
    assert "helm test muster --namespace muster-system" in said
    assert secret(home) == {} and bundles(home) == {""}

    # The scheduler's own account may do what its certificates need, and no more with Secrets.
    async with await account(home, NAME) as api:
        await secrets.SecretCertificates(api, SPACE, f"{NAME}-tls", NAME, tmp_path).supply()
        with pytest.raises(errors.ApiError, match="403"):
            await api.list(paths.of("v1", "secrets", SPACE))
    made = secret(home)
    assert bundles(home) == {made["ca.crt"]}

    # Neither an upgrade nor a rollback takes the certificates away.
    helm(home, "upgrade", "muster", chart, "--set", "scheduler.replicas=3,scheduler.settings.preempt=execute")
    assert secret(home) == made and bundles(home) == {made["ca.crt"]}
    helm(home, "rollback", "muster", "1")
    assert secret(home) == made and bundles(home) == {made["ca.crt"]}
    assert home.kubectl("-n", SPACE, "get", "deployment", NAME, "-o", "jsonpath={.spec.replicas}") == "2"

    # A pod that waits for Muster is released by the account of the hook.
    home.kubectl("label", "namespace", "default", f"{names.MANAGED}=true")
    waiting = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "waits"},
        "spec": {"containers": [{"name": "c", "image": "i"}], "schedulingGates": [{"name": names.GATE}]},
    }
    async with await client.Client.connect(home.kubeconfig) as api:
        await api.create(paths.of("v1", "pods", "default"), waiting)
    hooks = [item for item in yaml.safe_load_all(helm(home, "get", "hooks", "muster")) if item]
    leaving = [item for item in hooks if item["metadata"]["name"] == "muster-leave" and item["kind"] != "Job"]
    home.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(leaving))
    async with await account(home, "muster-leave") as api:
        await removal.leave(api, NAME, print, removal.Options(SPACE, keep_ownership=True, remove_driver=True))
    assert not home.kubectl("-n", SPACE, "get", "daemonsets", "-o", "name")
    assert home.kubectl("-n", SPACE, "get", "deployment", NAME, "-o", "jsonpath={.spec.replicas}") == "0"
    pod = json.loads(home.kubectl("get", "pod", "waits", "-o", "json"))
    assert not pod["spec"].get("schedulingGates")

    helm(home, "uninstall", "muster", "--no-hooks", "--wait")
    left = home.kubectl(
        "get", "crd,clusterrole,clusterrolebinding,deviceclass,mutatingwebhookconfiguration", "-o", "name"
    )
    ours = {line for line in left.split() if "muster" in line and "muster-leave" not in line}
    assert ours == {f"customresourcedefinition.apiextensions.k8s.io/{name}" for name in chart_defaults.DEFINITIONS}


def kueue(plural: str) -> dict[str, Any]:
    """Return the definition of a kind of Kueue's, without its fields."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1beta2", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    kinds = {"plural": plural, "kind": KUEUE_KINDS[plural]}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.kueue.x-k8s.io"},
        "spec": {"group": "kueue.x-k8s.io", "scope": "Cluster", "names": kinds, "versions": [version]},
    }


async def test_the_account_of_the_hook_may_free_queues_and_requeue_workloads(home: clusters.Cluster) -> None:
    hooks = helm(home, "template", "muster", str(manifests.CHART), "--show-only=templates/scheduler/leave.yaml")
    permissions = [item for item in yaml.safe_load_all(hooks) if item and item["kind"] != "Job"]
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": SPACE}}
    definitions = yaml.safe_dump_all(map(kueue, KUEUE_KINDS))
    home.kubectl("apply", "-f", "-", stdin=f"{yaml.safe_dump_all([namespace, *permissions])}---\n{definitions}")
    specs = {
        "admissionchecks": {"controllerName": admission_check.CONTROLLER},
        "clusterqueues": {"admissionChecksStrategy": {"admissionChecks": [{"name": removal.CHECK}]}},
        "workloads": {},
    }
    status = paths.of(removal.KUEUE, "workloads", "", removal.CHECK, "status")
    evicted = {"type": "Evicted", "status": "True", "message": quota_releases.RELEASED}
    try:
        home.kubectl("wait", "--for=condition=Established", "-f", "-", stdin=definitions)
        async with await client.Client.connect(home.kubeconfig) as api:
            for plural, spec in specs.items():
                item = {"apiVersion": removal.KUEUE, "kind": KUEUE_KINDS[plural], "metadata": {"name": removal.CHECK}}
                await api.create(paths.of(removal.KUEUE, plural), item | {"spec": spec})
            await api.patch(status, {"status": {"conditions": [evicted]}}, client.MERGE)
        async with await account(home, "muster-leave") as api:
            await removal.leave(api, NAME, print, removal.Options(SPACE, keep_ownership=True))
            # After a conflict, the hook reads the same two paths.
            assert not (await api.get(paths.of(removal.KUEUE, "clusterqueues", "", removal.CHECK)))["spec"]
            assert (await api.get(status))["status"]["conditions"][-1]["type"] == "Requeued"
    finally:
        crds.delete(home, *KUEUE_DEFINITIONS)


@pytest.mark.regression
def test_releases_go_on_when_kueue_comes_and_goes(home: clusters.Cluster) -> None:
    """Helm upgrades no release that has a kind which the server does not know."""
    chart = str(manifests.CHART)
    helm(home, "upgrade", "--install", "muster", chart, "--take-ownership", "--create-namespace")
    definitions = yaml.safe_dump_all(map(kueue, ("admissionchecks", "clusterqueues")))
    home.kubectl("apply", "-f", "-", stdin=definitions)
    home.kubectl("wait", "--for=condition=Established", "-f", "-", stdin=definitions)
    check = "admissionchecks.kueue.x-k8s.io/muster-placement"
    helm(home, "upgrade", "muster", chart)
    made = home.kubectl("get", check, "-o", "jsonpath={.metadata.uid}")
    assert made
    # Kueue keeps a check from being deleted while a queue names it.
    home.kubectl(
        "patch", check, "--type=merge", "-p", '{"metadata": {"finalizers": ["kueue.x-k8s.io/resource-in-use"]}}'
    )
    helm(home, "upgrade", "muster", chart)
    assert home.kubectl("get", check, "-o", "jsonpath={.metadata.uid}") == made
    home.kubectl("patch", check, "--type=merge", "-p", '{"metadata": {"finalizers": null}}')

    crds.delete(home, *KUEUE_DEFINITIONS)
    helm(home, "upgrade", "muster", chart)
    helm(home, "rollback", "muster", "2")
    helm(home, "uninstall", "muster", "--no-hooks", "--wait")


VOLATILE = ("clusterIP", "clusterIPs", "timeAdded")
"""Fields to which the server gives a new value each time."""


def specs(home: clusters.Cluster) -> dict[str, str]:
    """Return what the objects of the release say, without their metadata."""
    released = [item for item in yaml.safe_load_all(helm(home, "get", "manifest", "muster")) if item]
    listed = json.loads(home.kubectl("get", "-o", "json", "-f", "-", stdin=yaml.safe_dump_all(released)))["items"]
    return {f"{item['kind']} {item['metadata']['name']}": json.dumps(said(item), sort_keys=True) for item in listed}


def said(value: Any) -> Any:
    if isinstance(value, dict):
        left_out = ("metadata", "status", *VOLATILE) if "kind" in value else VOLATILE
        return {name: said(part) for name, part in value.items() if name not in left_out}
    return [said(part) for part in value] if isinstance(value, list) else value


@pytest.mark.regression
def test_an_upgrade_from_the_manifests_to_the_chart_leaves_nothing_of_them(home: clusters.Cluster) -> None:
    """Server-side apply keeps fields that others have written, unless the chart names them."""
    crds.delete(home, *chart_defaults.DEFINITIONS)
    for applied in ((stored.LATEST / "manifests.yaml").read_text(), interfaces.manifests()):
        home.kubectl("apply", "-f", "-", stdin=applied)
    install = ("upgrade", "--install", "muster", str(manifests.CHART), "--take-ownership", "--force-conflicts")
    install += ("--set", "certificates.source=secret")
    helm(home, *install)
    upgraded = specs(home)
    helm(home, "uninstall", "muster", "--no-hooks", "--wait")
    home.kubectl("get", "crd", *chart_defaults.DEFINITIONS)  # fails if the uninstallation has deleted one
    crds.delete(home, *chart_defaults.DEFINITIONS)
    helm(home, *install)
    fresh = specs(home)
    assert {name: (upgraded.get(name), fresh[name]) for name in fresh if upgraded.get(name) != fresh[name]} == {}
    assert upgraded.keys() == fresh.keys()
    helm(home, "uninstall", "muster", "--no-hooks", "--wait")


async def test_gateways_answer_with_the_rights_of_the_release(home: clusters.Cluster, tmp_path: Path) -> None:
    """Two replicas keep the rate of a rule together, and an action that was approved once is done once."""
    (tmp_path / "values.yaml").write_text(replicas.values())
    words = ("--take-ownership", "--create-namespace", "--values", str(tmp_path / "values.yaml"))
    helm(home, "upgrade", "--install", "muster", str(manifests.CHART), *words)
    parts = process.Group(tmp_path)
    try:
        ports = [replicas.start(home, parts, tmp_path / f"replica-{number}") for number in range(2)]
        authority = home.kubectl("-n", SPACE, "get", "secret", "muster-gateway-tls", "-o", r"jsonpath={.data.ca\.crt}")
        trusted = ssl.create_default_context(cadata=base64.b64decode(authority).decode())
        token = home.kubectl("create", "token", "default", "--audience=muster-gateway").strip()
        headers, connector = {"authorization": f"Bearer {token}"}, aiohttp.TCPConnector(ssl=trusted)
        async with aiohttp.ClientSession(headers=headers, connector=connector) as session:
            first, second = (replicas.Replica(port, session) for port in ports)
            for replica in (first, second):
                assert [(await replica.ask("/v1"))[0] for _ in range(3)] == [200, 200, 429]
            ticket = await approved(home, first)
            async with asyncio.timeout(patient(30)):
                while (answer := await first.ask("/pay"))[0] != 200:
                    assert answer[0] == 403
                    await asyncio.sleep(0.1)
                while "used up" not in (answer := await second.ask("/pay"))[1]:
                    assert answer[0] == 403
                    await asyncio.sleep(0.1)
                while outcomes(tmp_path / "replica-0" / "audit", ticket) != {"awaits-approval", "approved", "allowed"}:
                    await asyncio.sleep(0.1)
    finally:
        parts.close()
    async with await account(home, replicas.NAME) as api:
        for path in (paths.of("v1", "secrets", SPACE), paths.of("v1", "configmaps", "default")):
            with pytest.raises(errors.ApiError, match="403"):
                await api.list(path)
        with pytest.raises(errors.ApiError, match="403"):
            await api.patch(paths.of(names.API_VERSION, "approvals", SPACE, "t-0", "status"), {"status": {}})
        keys = (await api.get(paths.of("v1", "secrets", SPACE, "muster-gateway-keys")))["data"]
    assert sorted(name.partition("-")[0] for name in keys) == ["audit", "audit", "receipts.key"]
    assert not [*tmp_path.glob("replica-*/audit/key.pem"), *tmp_path.glob("replica-*/audit.keys")]
    async with await account(home, "muster-dra-driver") as api:  # it takes over the channel of a deleted namespace
        channels = imex_channels.ImexChannels(api, SPACE)
        given = [await channels.of(name, 3) for name in ("default", "deleted", SPACE)]
        helm(home, "upgrade", "muster", str(manifests.CHART), "--reuse-values")
        assert given[0] != given[1] == given[2] == await channels.of(SPACE, 2048)
    helm(home, "uninstall", "muster", "--no-hooks", "--wait")
    assert json.loads(home.kubectl("-n", SPACE, "get", "secret", "muster-gateway-keys", "-o", "json"))["data"] == keys


async def approved(home: clusters.Cluster, replica: replicas.Replica) -> str:
    """Ask for a payment, approve it with the plugin's command, and return its ticket."""
    assert await replica.ask("/pay") == (403, "a person has to approve this")
    async with await client.Client.connect(home.kubeconfig) as api, asyncio.timeout(patient(30)):
        while not (waiting := (await approvals.listed(api, SPACE))["approvals"]):
            await asyncio.sleep(0.1)
    [ticket] = (item["metadata"]["name"] for item in waiting)
    said = await plugin.call("approve", ticket, "--kubeconfig", home.kubeconfig)
    assert said.code == 0 and "once within 3600 s" in said.out, said
    return str(ticket)


def outcomes(folder: Path, ticket: str) -> set[str]:
    """Return what the log says about a ticket."""
    [log] = logs.open_logs(str(folder))
    records = [log.record(entry) for _, entry in log.all()]
    return {record["outcome"] for record in records if record.get("ticket") == ticket}
