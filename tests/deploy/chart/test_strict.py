"""The chart as a strict reader of a cluster's objects sees it, with every optional part switched on."""

import asyncio
import subprocess

import pytest
import yaml

from scheduler.common.apiserver import client, paths
from tests.patience import patient
from tests.testbed import build, embedded
from tools import manifests

pytestmark = pytest.mark.testbed

EVERYTHING = {
    "monitoring": {"operator": True, "dashboard": True},
    "kubeScheduler": {"enabled": True},
    "ownership": True,
    "kueue": True,
    "openshift": True,
    "protect": "all",
    "driver": {"nvidiaClasses": True},
    "scheduler": {"decisions": {"storageClass": "nfs"}, "documents": {"quotas": {}}},
    "podLabels": {"team": "ml"},
    "podAnnotations": {"sidecar.istio.io/inject": "false"},
    "image": {"pullSecrets": ["one", {"name": "two"}]},
}
LONG = {"release": "r" * 53, "namespace": "n" * 63}
"""The longest names that Helm and Kubernetes allow."""


def rendered(values, release="muster", namespace="gpu", version="v1.37.2"):
    argv = [str(build.binary("helm")), "template", release, str(manifests.CHART), "--namespace", namespace]
    argv += ["--kube-version", version, "--values", "-"]
    done = subprocess.run(argv, input=yaml.safe_dump(values), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return [item for item in yaml.safe_load_all(done.stdout) if item]


def pods(items):
    """Yield kind, name, metadata and spec of each pod that the objects make."""
    for item in items:
        if item["kind"] == "Pod":
            yield item["kind"], item["metadata"]["name"], item["metadata"], item["spec"]
        elif item["kind"] in ("Deployment", "DaemonSet", "Job"):
            template = item["spec"]["template"]
            yield item["kind"], item["metadata"]["name"], template["metadata"], template["spec"]


@pytest.fixture(scope="module")
def everything():
    return rendered(EVERYTHING)


def test_helm_finds_nothing_wrong():
    argv = [str(build.binary("helm")), "lint", "--strict", str(manifests.CHART)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


def test_each_container_has_requests_and_few_rights(everything):
    seen = set()
    for kind, name, _, spec in pods(everything):
        seen.add(name)
        assert spec["serviceAccountName"] == name, "rights are those of one program"
        for container in spec["containers"]:
            assert {"cpu", "memory"} <= set(container["resources"]["requests"]), name
            assert container["securityContext"]["readOnlyRootFilesystem"], name
            if name != "muster-dra-driver":
                assert spec["securityContext"]["runAsNonRoot"] and spec["securityContext"]["seccompProfile"], name
                assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}, name
                assert container["securityContext"]["allowPrivilegeEscalation"] is False, name
            if kind in ("Deployment", "DaemonSet"):
                assert container["livenessProbe"] and container["readinessProbe"], name
                assert bool(spec.get("priorityClassName")) == (name != "muster-observer"), (
                    "only the observer preempts nothing"
                )
    assert seen == {
        f"muster-{name}" for name in ("scheduler", "dra-driver", "kube-scheduler", "observer", "leave", "doctor")
    }


def test_labels_annotations_and_secrets_of_the_user_reach_each_pod(everything):
    for _, name, metadata, spec in pods(everything):
        assert metadata["labels"]["team"] == "ml", name
        assert metadata["annotations"]["sidecar.istio.io/inject"] == "false", name
        assert spec["imagePullSecrets"] == [{"name": "one"}, {"name": "two"}], name


def test_selectors_leave_the_labels_of_the_user_alone(everything):
    """They can't be changed later, so another label would stop the upgrade."""
    for item in everything:
        if item["kind"] in ("Deployment", "DaemonSet"):
            assert set(item["spec"]["selector"]["matchLabels"]) == {"app.kubernetes.io/name"}


def test_each_pod_goes_where_the_others_may_go():
    place = {"nodeSelector": {"pool": "system"}, "tolerations": [{"key": "system", "operator": "Exists"}]}
    items = rendered({"scheduler": place, "kubeScheduler": {"enabled": True}})
    for _, name, _, spec in pods(items):
        if name != "muster-dra-driver":
            assert {key: spec[key] for key in place} == place, name


def test_names_of_any_length_are_taken():
    for item in rendered(EVERYTHING, LONG["release"], LONG["namespace"]):
        metadata = item["metadata"]
        assert len(metadata["name"]) <= 63, metadata["name"]
        assert all(len(value) <= 63 for value in (metadata.get("labels") or {}).values()), metadata["name"]


def test_each_image_can_have_its_digest():
    digests = {
        name: f"example.org/{name}@sha256:{letter * 64}" for name, letter in (("scheduler", "a"), ("driver", "b"))
    }
    kube = f"example.org/kube-scheduler@sha256:{'c' * 64}"
    values = {name: {"image": image} for name, image in digests.items()}
    images = {
        name: spec["containers"][0]["image"]
        for _, name, _, spec in pods(rendered(values | {"kubeScheduler": {"enabled": True, "image": kube}}))
    }
    assert images.pop("muster-dra-driver") == digests["driver"]
    assert images.pop("muster-kube-scheduler") == kube
    assert set(images.values()) == {digests["scheduler"]}


def test_the_ports_can_be_closed():
    peers = [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}]
    items = rendered({"networkPolicy": {"from": peers, "toPorts": [8443]}})
    policies = {item["metadata"]["name"]: item["spec"] for item in items if item["kind"] == "NetworkPolicy"}
    assert [rule["from"] for spec in policies.values() for rule in spec["ingress"]] == [peers] * 3
    assert {"protocol": "TCP", "port": 8443} in policies["muster-scheduler"]["egress"][0]["ports"]
    off = rendered({"networkPolicy": {"enabled": False}})
    assert not [item for item in off if item["kind"] == "NetworkPolicy"]


def test_openshift_admits_each_account(everything):
    bound = {
        item["subjects"][0]["name"]: item["roleRef"]["name"].rpartition(":")[2]
        for item in everything
        if item["kind"] == "RoleBinding" and "openshift" in item["roleRef"]["name"]
    }
    assert bound == {name: "privileged" if "driver" in name else "nonroot-v2" for _, name, _, _ in pods(everything)}


def test_aks_does_not_edit_the_webhooks(everything):
    """Its admissions enforcer would own namespaceSelector, and Helm's next server-side apply would stop there."""
    kinds = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
    configurations = [item["metadata"] for item in everything if item["kind"] in kinds]
    assert configurations
    for metadata in configurations:
        assert metadata["annotations"]["admissions.enforcer/disabled"] == "true", metadata["name"]


def test_the_port_of_the_webhook_can_be_one_that_firewalls_leave_open():
    def scheduler(**values):
        return next(spec for _, name, _, spec in pods(rendered({"scheduler": values})) if name == "muster-scheduler")

    def port(spec):
        [port] = [port for port in spec["containers"][0]["ports"] if port["name"] == "webhook"]
        assert f"--webhook-port={port['containerPort']}" in spec["containers"][0]["args"]
        return port["containerPort"]

    assert port(scheduler()) == 9444
    beside_kubelet = scheduler(hostNetwork=True, webhookPort=8443)
    assert port(beside_kubelet) == 8443 and beside_kubelet["hostNetwork"]
    with pytest.raises(AssertionError, match="the kubelet's"):
        scheduler(hostNetwork=True, webhookPort=10250)


@pytest.mark.parametrize("gate", ["webhook", "policy"])
def test_policies_say_what_the_server_would_add(gate):
    """Argo CD shows them as changed for ever otherwise."""
    items = rendered({"gate": gate, "gateway": {"enabled": True, "policy": {"kind": "GatewayPolicy"}}})
    matches = [item["spec"]["matchConstraints"] for item in items if item["kind"].endswith("AdmissionPolicy")]
    assert matches
    for match in matches:
        assert match["matchPolicy"] == "Equivalent" and {"namespaceSelector", "objectSelector"} < match.keys()
        assert all("scope" in rule for rule in match["resourceRules"])


@pytest.mark.parametrize(("version", "known"), [("v1.34.4-gke.1047000", False), ("1.36", True), ("v1.37.2", True)])
def test_older_servers_get_no_field_that_they_drop(version, known):
    [device_class] = [item for item in rendered({}, version=version) if item["metadata"]["name"] == "gpu.muster.dev"]
    assert ("extendedResourceName" in device_class["spec"]) == known


@pytest.mark.parametrize(
    ("image", "version", "whole"),
    [
        ("example.org:5000/kube-scheduler", "1.36", "example.org:5000/kube-scheduler:v1.36.0"),
        ("example.org/kube-scheduler", "v1.36.3-eks-1", "example.org/kube-scheduler:v1.36.3"),
        ("example.org/kube-scheduler:v1.36.1", "v1.36.3", "example.org/kube-scheduler:v1.36.1"),
    ],
)
def test_kube_scheduler_s_image_has_one_tag(image, version, whole):
    items = rendered({"kubeScheduler": {"enabled": True, "image": image}}, version=version)
    assert [spec["containers"][0]["image"] for _, name, _, spec in pods(items) if "kube" in name] == [whole]


def test_labels_and_annotations_of_the_user_take_the_place_of_the_chart_s():
    """A key that is there twice stops kustomize, and so Flux. The label by which a pod is selected stays."""
    values = {"podAnnotations": {"prometheus.io/scrape": "false"}, "podLabels": {"app.kubernetes.io/name": "mine"}}
    argv = [str(build.binary("helm")), "template", "muster", str(manifests.CHART), "--values", "-"]
    text = subprocess.run(argv, input=yaml.safe_dump(values), capture_output=True, text=True, check=True).stdout
    assert 'prometheus.io/scrape: "true"' not in text
    for kind, name, metadata, _ in pods(item for item in yaml.safe_load_all(text) if item):
        assert metadata["annotations"]["prometheus.io/scrape"] == "false", name
        assert kind == "Pod" or metadata["labels"]["app.kubernetes.io/name"] == name


async def test_a_second_release_is_refused_with_a_sentence(tmp_path):
    """Its objects would have the names of the first one's, wherever it is installed."""
    async with (
        embedded.Server() as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        notes = {"meta.helm.sh/release-name": "muster", "meta.helm.sh/release-namespace": "muster-system"}
        item = {"metadata": {"name": "gpu.muster.dev", "annotations": notes}, "spec": {}}
        await api.create(paths.of(paths.RESOURCE, "deviceclasses"), item)
        argv = ["template", "second", str(manifests.CHART), "--namespace", "other", "--dry-run=server"]
        helm = await asyncio.create_subprocess_exec(
            str(build.binary("helm")),
            *argv,
            "--kubeconfig",
            str(tmp_path / "kubeconfig"),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        _, said = await asyncio.wait_for(helm.communicate(), patient(60))
        assert helm.returncode and b"has Muster already, as release muster in namespace muster-system" in said


def test_what_the_gateways_manual_documents_can_be_set():
    volume, mount = {"name": "spire", "csi": {"driver": "csi.spiffe.io"}}, {"name": "spire", "mountPath": "/run/spire"}
    proxy, keys, role = (
        {"name": "HTTPS_PROXY", "value": "http://proxy:3128"},
        {"secretRef": {"name": "s3"}},
        {"role": "a"},
    )
    text = "---\n# as written\nkind: GatewayPolicy\n"
    values = {"enabled": True, "policyText": text, "volumes": [volume], "volumeMounts": [mount], "env": [proxy]}
    values |= {"envFrom": [keys], "serviceAccountAnnotations": role, "toPorts": [3128]}
    values["settings"] = {"audit-key": "/keys/audit.pem", "client-ca": "/keys/ca.pem"}
    items = rendered({"gateway": values, "networkPolicy": {"enabled": True}})
    named = {
        item["kind"]: item for item in items if item["metadata"]["name"] in ("muster-gateway", "muster-gateway-policy")
    }
    pod = named["StatefulSet"]["spec"]["template"]["spec"]
    [container] = pod["containers"]
    assert volume in pod["volumes"] and mount in container["volumeMounts"] and container["envFrom"] == [keys]
    assert proxy in container["env"] and {"name": "MUSTER_AUDIT_KEY", "value": "/keys/audit.pem"} in container["env"]
    assert named["ServiceAccount"]["metadata"]["annotations"] == role
    assert {"protocol": "TCP", "port": 3128} in named["NetworkPolicy"]["spec"]["egress"][0]["ports"]
    assert named["ConfigMap"]["data"]["policy.yaml"] == text
