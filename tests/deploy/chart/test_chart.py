"""The chart: that its values are checked, and that the manifests for kubectl come from it."""

import json
import re
import subprocess
from pathlib import Path

import jsonschema
import pytest
import yaml

from tests.testbed import build
from tools import manifests

VALUES = yaml.safe_load((manifests.CHART / "values.yaml").read_text())


@pytest.fixture(scope="module")
def helm():
    return build.binary("helm")


def render(helm, version="v1.37.2-gke.1", served=(), **values):
    argv = [
        str(helm),
        "template",
        "muster",
        str(manifests.CHART),
        "--namespace",
        "gpu",
        "--kube-version",
        version,
        *(f"--api-versions={api}" for api in served),
    ]
    return subprocess.run(
        [*argv, "--values", "-"], input=yaml.safe_dump(values), capture_output=True, text=True, check=False
    )


def objects(helm, **values):
    done = render(helm, **values)
    assert done.returncode == 0, done.stderr
    return {
        (item["kind"], item["metadata"]["name"]): item for item in yaml.load_all(done.stdout, yaml.CSafeLoader) if item
    }


def test_the_default_values_fit_the_schema():
    jsonschema.validate(VALUES, manifests.schema())


@pytest.mark.parametrize(
    "values",
    [
        {"scheduler": {"setings": {}}},
        {"scheduler": {"settings": {"preemptt": "execute"}}},
        {"scheduler": {"settings": {"preempt": "sometimes"}}},
        {"driver": {"settings": {"healths": 1}}},
        {"certificates": {"source": "vault"}},
    ],
)
def test_misspelt_values_are_refused(values):
    with pytest.raises(jsonschema.ValidationError):
        jsonschema.validate(values, manifests.schema())


@pytest.mark.testbed
def test_the_manifests_for_kubectl_are_those_of_the_chart(helm):
    stale = [path.name for path, text in manifests.rendered(helm) if path.read_text() != text]
    assert not stale, f"{stale} differ from the chart: run `make manifests`"


@pytest.mark.parametrize("folder", ["scheduler", "driver"])
def test_a_folder_applied_alone_may_run_critical_pods(folder):
    """GKE refuses pods of these priorities in a namespace without such a quota."""
    files = yaml.safe_load((manifests.DEPLOY / folder / "kustomization.yaml").read_text())["resources"]
    items = [
        item
        for name in files
        for item in yaml.load_all((manifests.DEPLOY / folder / name).read_text(), yaml.CSafeLoader)
    ]
    pods = [item["spec"]["template"]["spec"] for item in items if item["kind"] in ("Deployment", "DaemonSet")]
    [quota] = [item["spec"] for item in items if item["kind"] == "ResourceQuota"]
    [scope] = quota["scopeSelector"]["matchExpressions"]
    assert {pod.get("priorityClassName") for pod in pods} - {None} <= set(scope["values"])


@pytest.mark.testbed
def test_all_is_in_the_namespace_of_the_release(helm):
    everything = {
        "monitoring": {"operator": True},
        "kubeScheduler": {"enabled": True},
        "ownership": True,
        "kueue": True,
        "certificates": {"source": "cert-manager"},
    }
    rendered = objects(helm, **everything)
    assert not [key for key, item in rendered.items() if "muster-system" in yaml.safe_dump(item)]
    image = rendered["Deployment", "muster-kube-scheduler"]["spec"]["template"]["spec"]["containers"][0]["image"]
    assert image.endswith("/kube-scheduler:v1.37.2"), "vendors have images of their own for their versions"


@pytest.mark.testbed
@pytest.mark.parametrize("source", ["muster", "cert-manager"])
def test_the_doctor_asks_the_extender_as_the_second_kube_scheduler_does(helm, source):
    rendered = objects(helm, certificates={"source": source}, kubeScheduler={"enabled": True})
    scheduler = rendered["Deployment", "muster-kube-scheduler"]["spec"]["template"]["spec"]
    doctor = rendered["Pod", "muster-doctor"]["spec"]
    [shown] = doctor["volumes"]
    assert shown in scheduler["volumes"]
    [container] = doctor["containers"]
    [mount] = container["volumeMounts"]
    assert {"name": "MUSTER_EXTENDER_CERTIFICATES", "value": mount["mountPath"]} in container["env"]
    assert "volumes" not in objects(helm)["Pod", "muster-doctor"]["spec"], "there is nobody to ask it"


@pytest.mark.testbed
def test_extended_resources_without_the_webhook_are_refused(helm):
    """No pod would get a claim for them, and all would wait for ever."""
    done = render(helm, gate="policy", extendedResources={"nvidia.com/gpu": "gpu.muster.dev"})
    assert done.returncode and "only the webhook makes claims of them" in done.stderr


@pytest.mark.testbed
def test_settings_reach_the_programs(helm):
    rendered = objects(
        helm, scheduler={"settings": {"patience-s": 2_000_000}}, driver={"settings": {"dynamic-mig": False}}
    )
    for kind, name, variable in (
        ("Deployment", "muster-scheduler", {"name": "MUSTER_PATIENCE_S", "value": "2000000"}),
        ("DaemonSet", "muster-dra-driver", {"name": "MUSTER_DYNAMIC_MIG", "value": "false"}),
    ):
        assert variable in rendered[kind, name]["spec"]["template"]["spec"]["containers"][0]["env"]


@pytest.mark.testbed
def test_another_chart_may_depend_on_this_one(helm):
    """Helm hands a dependency the condition that switches it, and the values that are for all."""
    assert objects(helm, **{"enabled": True, "global": {"imageRegistry": "theirs"}}) == objects(helm)


@pytest.mark.testbed
def test_only_muster_s_own_certificates_need_the_right_to_a_secret(helm):
    assert ("Secret", "muster-scheduler-tls") in objects(helm)
    assert not [key for key in objects(helm, certificates={"source": "secret"}) if key[0] == "Secret"]


@pytest.mark.testbed
@pytest.mark.parametrize("name", ["muster.json", "muster-tenants.json"])
def test_the_dashboards_show_metrics_that_exist_without_overlaps(helm, name):
    rendered = objects(helm, monitoring={"dashboard": True, "dashboardAnnotations": {"grafana_folder": "GPUs"}})
    assert rendered["ConfigMap", "muster-dashboard"]["metadata"]["annotations"] == {"grafana_folder": "GPUs"}
    dashboard = json.loads(rendered["ConfigMap", "muster-dashboard"]["data"][name])
    assert ("tenant" in {variable["name"] for variable in dashboard["templating"]["list"]}) == (name != "muster.json")
    numbers = [panel.get("id", 0) for panel in dashboard["panels"]]
    assert len({*numbers} - {0}) == len(numbers), "Grafana 13 loses panels without a number (grafana/grafana#117084)"
    documented = "".join(
        (manifests.DEPLOY.parent / f"docs/reference/{page}.md").read_text() for page in ("metrics", "monitoring")
    )
    places = set()
    for panel in dashboard["panels"]:
        where = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(where["x"], where["x"] + where["w"])
            for y in range(where["y"], where["y"] + where["h"])
        }
        assert not cells & places, f"{panel['title']} lies on another panel"
        places |= cells
        for target in panel.get("targets", ()):
            named = re.findall(r"\b(muster[_:][\w:]+|ALERTS)\b(.{0,20})", target["expr"])
            assert named, target["expr"]
            for name, selector in named:
                assert name == "ALERTS" or f"`{name.removesuffix('_bucket')}`" in documented, name
                assert selector.startswith('{cluster="$cluster"'), "it would add up clusters that share a Prometheus"


def test_the_chart_has_the_version_of_the_package():
    chart = yaml.safe_load((manifests.CHART / "Chart.yaml").read_text())
    project = Path(manifests.DEPLOY.parent / "pyproject.toml").read_text()
    assert f'version = "{chart["version"]}"' in project and chart["version"] == chart["appVersion"]


@pytest.mark.testbed
@pytest.mark.parametrize("protect", ["explain", "all", "nothing"])
def test_names_are_for_readers_and_monitors_send_their_token_over_tls(helm, protect):
    gateway = {"enabled": True, "policy": {"kind": "GatewayPolicy"}}
    rendered = objects(helm, protect=protect, monitoring={"operator": True}, gateway=gateway)
    workloads = {
        "scheduler": rendered["Deployment", "muster-scheduler"],
        "driver": rendered["DaemonSet", "muster-dra-driver"],
        "gateway": rendered["StatefulSet", "muster-gateway"],
    }
    for part, workload in workloads.items():
        container = workload["spec"]["template"]["spec"]["containers"][0]
        if part == "scheduler":
            assert {"name": "MUSTER_PROTECT", "value": protect} in container["env"]
        else:
            assert ("--no-protect-metrics" in container["args"]) == (protect == "nothing")
        [endpoint] = rendered["PodMonitor", f"muster-{part}"]["spec"]["podMetricsEndpoints"]
        [port] = [port["containerPort"] for port in container["ports"] if port["name"] == endpoint["port"]]
        assert {f"--webhook-port={port}", f"--metrics-tls-port={port}"} & set(container["args"])
        [admitted] = rendered["NetworkPolicy", workload["metadata"]["name"]]["spec"]["ingress"]
        assert endpoint["port"] in [each["port"] for each in admitted["ports"]] and endpoint["scheme"] == "https"
        assert (
            ("authorization" in endpoint) == (protect != "nothing") == (("Secret", "muster-metrics-token") in rendered)
        )
    assert rendered["ClusterRole", "muster-metrics"]["rules"] == [{"nonResourceURLs": ["/metrics"], "verbs": ["get"]}]


@pytest.mark.testbed
@pytest.mark.parametrize(
    ("decisions", "claim"),
    [
        ({}, None),
        ({"storageClass": "nfs"}, "muster-decisions"),
        ({"storageClass": "x", "existingClaim": "mine"}, "mine"),
    ],
)
def test_the_decision_log_outlives_the_pods_where_there_is_a_volume(helm, decisions, claim):
    rendered = objects(helm, scheduler={"decisions": {"size": "2Gi", **decisions}})
    spec = rendered["Deployment", "muster-scheduler"]["spec"]["template"]["spec"]
    volume = next(volume for volume in spec["volumes"] if volume["name"] == "decisions")
    assert volume.get("persistentVolumeClaim", {}).get("claimName") == claim
    assert (("PersistentVolumeClaim", "muster-decisions") in rendered) == (claim == "muster-decisions")
    assert "--audit-mib=1536" in spec["containers"][0]["args"], "the limit of an emptyDir evicts the pod"


@pytest.mark.testbed
def test_the_driver_runs_where_node_feature_discovery_finds_gpus(helm):
    """By its defaults the labels have class and vendor of PCI devices: 0300 and 0302 are GPUs, 10de is NVIDIA."""
    spec = objects(helm)["DaemonSet", "muster-dra-driver"]["spec"]["template"]["spec"]
    terms = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
    keys = {expression["key"] for term in terms for expression in term["matchExpressions"]}
    assert {f"feature.node.kubernetes.io/pci-{code}_10de.present" for code in ("0300", "0302")} < keys
    own = objects(helm, driver={"nodeSelector": {"pool": "gpus"}})["DaemonSet", "muster-dra-driver"]
    assert own["spec"]["template"]["spec"]["nodeSelector"] == {"pool": "gpus"}
    assert "affinity" not in own["spec"]["template"]["spec"]


@pytest.mark.testbed
@pytest.mark.parametrize("values", [{}, {"bindPods": True}, {"bindPods": True, "mode": "observe"}])
def test_only_bind_pods_lets_the_scheduler_bind(helm, values):
    text = str(objects(helm, **values))
    assert ("pods/binding" in text) == ("--bind-pods" in text) == (values == {"bindPods": True})


@pytest.mark.testbed
def test_the_secret_for_prometheus_is_mounted_where_the_scheduler_reads_it(helm):
    assert "scheduler.settings.prometheus" in render(helm, scheduler={"prometheusSecret": "metrics"}).stderr
    found = objects(helm, scheduler={"prometheusSecret": "metrics", "settings": {"prometheus": "https://metrics"}})
    pod = found["Deployment", "muster-scheduler"]["spec"]["template"]["spec"]
    [volume] = (each["name"] for each in pod["volumes"] if each.get("secret", {}).get("secretName") == "metrics")
    [folder] = (each["mountPath"] for each in pod["containers"][0]["volumeMounts"] if each["name"] == volume)
    assert f"--prometheus-secret-folder={folder}" in pod["containers"][0]["args"]


@pytest.mark.proof
@pytest.mark.testbed
@pytest.mark.parametrize(
    ("served", "has_policy"),
    [((), False), ((manifests.GATE_POLICY_API.replace("v1", "v1beta1"),), False), ((manifests.GATE_POLICY_API,), True)],
)
def test_the_chart_adds_the_policy_to_the_webhook_only_where_its_api_is_served(helm, served, has_policy):
    values = {"served": served}
    made = objects(helm, **values)
    for kind in ("MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding"):
        assert bool(made.pop((kind, "muster-placement"), None)) is has_policy
    assert made == objects(helm, **values | {"gate": "webhook"})


@pytest.mark.proof
@pytest.mark.testbed
def test_the_recommended_installation_has_no_driver(helm):
    made = objects(helm, **yaml.safe_load((manifests.CHART / "values-recommended.yaml").read_text()))
    assert not {kind for kind, _ in made} & {"DaemonSet", "DeviceClass", "DeviceTaintRule"}
    assert '"privileged": true' not in json.dumps(list(made.values()))
