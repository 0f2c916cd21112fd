"""The scheduler's manifests: that they agree with its settings and with each other, and that real servers take them."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents import files, registry
from scheduler.core.model import names
from scheduler.endpoints import server
from scheduler.endpoints.webhook import webhook
from scheduler.inputs.cluster import caches, ownership
from scheduler.programs.service import config
from scheduler.programs.service.replica import saved_state, usage_records
from tests.live import sites
from tests.testbed import clusters
from tests.testbed.machine import process

DEPLOY = Path(__file__).parents[3] / "deploy/scheduler"
INSTALLED = yaml.safe_load((DEPLOY / "kustomization.yaml").read_text())["resources"]
RECORDS = "observer.yaml", "decisions.yaml"
SPACE, NAME = "muster-system", "muster-scheduler"
LABELS = {"app.kubernetes.io/name": NAME}


def manifest(*named: str) -> list[JsonDict]:
    return [item for file in named for item in yaml.safe_load_all((DEPLOY / file).read_text())]


def of_kind(kind: str, *named: str) -> JsonDict:
    own = (name for name in INSTALLED if name not in RECORDS)
    [item] = [item for item in manifest(*(named or own)) if item["kind"] == kind]
    return item


def pod() -> JsonDict:
    template: JsonDict = of_kind("Deployment")["spec"]["template"]
    return template


def container() -> JsonDict:
    [item] = pod()["spec"]["containers"]
    return item


def settings() -> config.Config:
    """Return the settings that the Deployment gives."""
    values = {"NAMESPACE": SPACE, "POD_NAME": "one"}
    pairs = (argument.removeprefix("--").partition("=") for argument in container()["args"])
    given = {name: value if has_value else "true" for name, has_value, value in pairs}
    filled = {name: _filled(value, values) for name, value in given.items()}
    return config.Config(**{name.replace("-", "_"): value for name, value in filled.items()})


def _filled(text: str, values: dict[str, str]) -> str:
    for name, value in values.items():
        text = text.replace(f"$({name})", value)
    assert "$(" not in text, f"{text} uses a variable that the container does not have"
    return text


def test_every_argument_is_a_setting() -> None:
    config = settings()
    *from_fields, protect = container()["env"]
    assert protect == {"name": "MUSTER_PROTECT", "value": config.protect}
    refs = {variable["name"]: variable["valueFrom"]["fieldRef"]["fieldPath"] for variable in from_fields}
    assert refs == {"NAMESPACE": "metadata.namespace", "POD_NAME": "metadata.name"}
    assert (config.namespace, config.identity, config.leader_elect) == (SPACE, "one", True)
    assert not config.kubeconfig, "in a pod its own account is used"


def test_the_certificate_is_where_the_secret_is_mounted() -> None:
    config = settings()
    mount, decisions = container()["volumeMounts"]
    volume, kept = pod()["spec"]["volumes"]
    assert (mount["name"], decisions["name"]) == (volume["name"], kept["name"])
    assert config.audit_folder == decisions["mountPath"]
    assert "subPath" not in mount, "a single file would not change when the certificate is renewed"
    given = {Path(path) for path in (config.tls_certificate, config.tls_key, config.client_ca)}
    assert {str(path.parent) for path in given} == {mount["mountPath"]}
    assert {path.name for path in given} == {"tls.crt", "tls.key", "ca.crt"}, "the keys of cert-manager's secrets"
    secrets = {
        item["metadata"]["name"]: item["spec"] for item in manifest("certificates.yaml") if "secretName" in item["spec"]
    }
    [served] = [
        certificate for certificate in secrets.values() if certificate["secretName"] == volume["secret"]["secretName"]
    ]
    assert f"{NAME}.{SPACE}.svc" in served["dnsNames"]


@pytest.mark.regression
def test_the_decision_log_goes_to_an_observer_with_a_volume() -> None:
    assert settings().audit_to_observer and set(RECORDS) <= set(INSTALLED)
    assert of_kind("Role", *RECORDS)["rules"][0]["resources"] == ["pods/portforward"]
    assert of_kind("RoleBinding", *RECORDS)["subjects"][0]["name"] == pod()["spec"]["serviceAccountName"]
    [volume] = of_kind("Deployment", *RECORDS)["spec"]["template"]["spec"]["volumes"]
    claim = of_kind("PersistentVolumeClaim", *RECORDS)["metadata"]
    assert volume["persistentVolumeClaim"] == {"claimName": claim["name"]}
    assert claim["labels"]["app.kubernetes.io/name"] == "muster-records", "an uninstallation keeps it"


def test_the_ports_agree() -> None:
    config = settings()
    ports = {port["name"]: port["containerPort"] for port in container()["ports"]}
    assert ports == {"extender": config.port, "webhook": config.webhook_port}
    for probe in ("livenessProbe", "readinessProbe"):
        asked = container()[probe]["httpGet"]
        assert (asked["port"], asked["scheme"]) == ("webhook", "HTTPS"), "the kubelet has no client certificate"
    notes = pod()["metadata"]["annotations"]
    assert int(notes["prometheus.io/port"]) == config.webhook_port
    service = {port["port"]: port["targetPort"] for port in of_kind("Service")["spec"]["ports"]}
    assert service == {443: "webhook", 9443: "extender"}
    allowed = of_kind("NetworkPolicy")["spec"]["ingress"]
    assert {port["port"] for rule in allowed for port in rule["ports"]} == set(ports)


def test_the_registered_webhook_is_what_is_served() -> None:
    hooks = of_kind("MutatingWebhookConfiguration", "webhook.yaml")["webhooks"]
    service = of_kind("Service")
    ports = {port["port"]: port["targetPort"] for port in service["spec"]["ports"]}
    asked = [hook["clientConfig"]["service"] for hook in hooks]
    for reference in asked:
        assert (reference["name"], reference["namespace"]) == (
            service["metadata"]["name"],
            service["metadata"]["namespace"],
        )
        assert ports[reference["port"]] == "webhook"
    served = [webhook.PATH, webhook.MARK_PATH, webhook.OWNERS_PATH, webhook.DOCUMENTS_PATH, webhook.BYPASSES_PATH]
    assert [reference["path"] for reference in asked] == served
    assert all(hook["failurePolicy"] == "Ignore" for hook in hooks)


def test_pods_to_which_other_webhooks_add_claims_are_gated() -> None:
    """The API server asks again when others have changed a pod, but never whom it did not ask at first."""
    placement = of_kind("MutatingWebhookConfiguration", "webhook.yaml")["webhooks"][0]
    assert placement["reinvocationPolicy"] == "IfNeeded"
    policy = of_kind("MutatingAdmissionPolicy", "webhook-policy.yaml")["spec"]
    assert policy["reinvocationPolicy"] == "IfNeeded"
    for conditions in (placement["matchConditions"], policy["matchConditions"]):
        assert not [condition for condition in conditions if "laims" in condition["expression"]]


def test_the_webhook_is_asked_about_pods_that_name_their_node() -> None:
    """The workflow pods of CI runners do, and ask for GPUs."""
    placement = of_kind("MutatingWebhookConfiguration", "webhook.yaml")["webhooks"][0]
    assert not [condition for condition in placement["matchConditions"] if "nodeName" in condition["expression"]]


def test_the_stock_scheduler_asks_what_is_served() -> None:
    entries = sites.extender_entries(guarded=True)
    verbs = [[verb for verb in server.VERBS if entry.get(f"{verb}Verb") == verb] for entry in entries]
    assert verbs == [["filter", "prioritize", "preempt"], ["preempt"]]
    scoring, guarding = entries
    assert of_kind("KubeSchedulerConfiguration", "kube-scheduler.yaml")["extenders"] == [scoring]
    assert scoring["weight"] == settings().extender_weight
    assert names.SCORED in [resource["name"] for resource in scoring["managedResources"]]
    assert "managedResources" not in guarding  # any pod may want to evict a part of a gang
    for entry in entries:
        assert "bindVerb" not in entry and entry["nodeCacheCapable"] and entry["ignorable"]
        assert entry["urlPrefix"].endswith(f":{settings().port}")
        assert entry["tlsConfig"]["serverName"] == f"{NAME}.{SPACE}.svc"


def test_what_selects_the_pods_selects_them() -> None:
    assert pod()["metadata"]["labels"] == LABELS
    assert of_kind("Deployment")["spec"]["selector"]["matchLabels"] == LABELS
    assert of_kind("Service")["spec"]["selector"] == LABELS
    assert of_kind("PodDisruptionBudget")["spec"]["selector"]["matchLabels"] == LABELS
    assert of_kind("NetworkPolicy")["spec"]["podSelector"]["matchLabels"] == LABELS
    [apart] = pod()["spec"]["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert apart["podAffinityTerm"]["labelSelector"]["matchLabels"] == LABELS


def test_both_parts_of_muster_have_the_same_namespace() -> None:
    """Whoever is applied last would take away the other's labels."""
    assert manifest("namespace.yaml") == list(yaml.safe_load_all((DEPLOY.parent / "driver/namespace.yaml").read_text()))
    assert manifest("namespace.yaml")[0]["metadata"]["name"] == SPACE
    for item in manifest(*INSTALLED, "certificates.yaml"):
        assert item["metadata"].get("namespace", SPACE) == SPACE


def test_the_roles_are_bound_to_the_account_of_the_pods() -> None:
    bound = [item for item in manifest("rbac.yaml", "kueue.yaml") if item["kind"].endswith("Binding")]
    account = {"kind": "ServiceAccount", "name": pod()["spec"]["serviceAccountName"], "namespace": SPACE}
    assert [item["subjects"] for item in bound] == [[account]] * 3
    made = {(item["kind"], item["metadata"]["name"]) for item in manifest("rbac.yaml", "kueue.yaml")}
    assert {(item["roleRef"]["kind"], item["roleRef"]["name"]) for item in bound} <= made


def test_the_lease_that_may_be_taken_is_the_one_that_is_taken() -> None:
    role = of_kind("Role")
    named = {rule["resources"][0]: rule["resourceNames"] for rule in role["rules"] if "resourceNames" in rule}
    assert named == {
        "leases": [settings().lease],
        "configmaps": [saved_state.NAME, files.RECORD, usage_records.NAME],
    }
    made = [item["metadata"] for item in manifest("rbac.yaml") if item["kind"] == "ConfigMap"]
    assert [(each["name"], each["namespace"]) for each in made] == [(name, SPACE) for name in named["configmaps"]]


def test_every_watched_kind_may_be_watched() -> None:
    """Also the kinds that a cluster may not have: the API server looks at the right before it says so."""
    may = {
        (group, resource)
        for item in manifest("rbac.yaml")
        if item["kind"] == "ClusterRole" and item["metadata"]["name"] == NAME
        for rule in item["rules"]
        if {"list", "watch"} <= set(rule["verbs"])
        for group in rule["apiGroups"]
        for resource in rule["resources"]
    }
    watched = {_group_and_plural(path) for kind in (*caches.KINDS, *registry.WATCHED_KINDS) for path in kind.paths}
    assert may == watched


def _group_and_plural(path: str) -> tuple[str, str]:
    parts = path.strip("/").split("/")
    return ("" if parts[0] == "api" else parts[1], parts[-1])


def test_no_right_reaches_secrets_or_makes_pods() -> None:
    for item in manifest("rbac.yaml", "kueue.yaml"):
        for rule in item.get("rules", ()):
            assert "*" not in rule["verbs"] + rule["resources"] + rule["apiGroups"]
            assert "secrets" not in rule["resources"]
            assert not ("pods" in rule["resources"] and "create" in rule["verbs"])
            assert not {"nodes/status", "pods/exec", "pods/binding"} & set(rule["resources"])
            if "serviceaccounts/token" in rule["resources"]:  # a role for people, which nothing binds
                assert (item["metadata"]["name"], rule["resourceNames"]) == ("muster-queue-admin", ["muster-reader"])


def test_the_taint_is_the_one_that_the_scheduler_looks_for() -> None:
    spec = of_kind("DeviceTaintRule", "ownership.yaml")["spec"]
    assert spec == {
        "deviceSelector": {"driver": "gpu.muster.dev"},
        "taint": {"key": names.OWNED, "effect": "NoSchedule"},
    }


def served(home: clusters.Cluster, items: list[JsonDict]) -> Iterator[JsonDict]:
    """Leave out what this version does not have."""
    for item in items:
        recent = {"DeviceTaintRule": 37, "MutatingAdmissionPolicy": 36, "MutatingAdmissionPolicyBinding": 36}
        if home.kubernetes.minor >= recent.get(item["kind"], 0):
            yield item


async def test_a_real_server_takes_every_field(cluster: clusters.Cluster) -> None:
    optional = ["webhook.yaml", "webhook-policy.yaml", "ownership.yaml", "queue-policy.yaml", "driver-upgrades.yaml"]
    roles = [item for item in manifest("kueue.yaml") if item["kind"] != "AdmissionCheck"]
    items = list(served(cluster, [*manifest(*INSTALLED, *optional), *roles]))
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    space = json.dumps(manifest("namespace.yaml")[0])
    await asyncio.to_thread(cluster.kubectl, "apply", "-f", "-", stdin=space)
    took = (await asyncio.to_thread(cluster.kubectl, *clusters.TRY_APPLY, stdin=text)).split()
    assert len(took) == len(items)
    with pytest.raises(process.Failed, match="unknown field"):
        text = text.replace('"maxUnavailable": 1', '"maxUnavailables": 1')
        await asyncio.to_thread(cluster.kubectl, *clusters.TRY_APPLY, stdin=text)


async def test_the_pods_pass_the_restricted_standard(cluster: clusters.Cluster) -> None:
    """Held by the server's own check, in a namespace that enforces it."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "muster-strict", "labels": labels}}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": NAME, "namespace": "muster-strict"}}
    objects = json.dumps({"apiVersion": "v1", "kind": "List", "items": [space, account]})
    await asyncio.to_thread(cluster.kubectl, "apply", "-f", "-", stdin=objects)
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "one", "namespace": "muster-strict"}} | {
        "spec": pod()["spec"]
    }
    asked = ("create", "--dry-run=server", "-f", "-")
    try:
        assert "created" in await asyncio.to_thread(cluster.kubectl, *asked, stdin=json.dumps(body))
        loose = json.dumps(body).replace('"runAsNonRoot": true, ', "")
        with pytest.raises(process.Failed, match="PodSecurity"):
            await asyncio.to_thread(cluster.kubectl, *asked, stdin=loose)
    finally:
        await asyncio.to_thread(cluster.kubectl, "delete", "namespace", "muster-strict", "--wait=false")


def test_webhook_and_policy_refuse_the_same_bypasses_and_know_all_other_schedulers() -> None:
    [condition] = of_kind("MutatingWebhookConfiguration", "webhook.yaml")["webhooks"][-1]["matchConditions"]
    assert of_kind("ValidatingAdmissionPolicy", "queue-policy.yaml")["spec"]["matchConditions"] == [condition]
    assert str(list(ownership.OTHER_SCHEDULERS)) in condition["expression"]
