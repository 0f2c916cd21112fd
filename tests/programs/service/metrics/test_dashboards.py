"""A real Prometheus evaluates the chart's rules and panels. Each way to export the same GPUs is a cluster of its own."""

import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.programs.service.metrics import exporters, scraped
from tests.programs.service.metrics.scraped import Target, eventually
from tests.testbed import build
from tools import manifests

pytestmark = [pytest.mark.testbed, pytest.mark.timeout(1200)]

MEMORY = "MusterGpuMemoryAbove70Percent"
OWN_POD = {"namespace": "gpu-operator", "pod": "exporter"}
SELDOM = {"__scrape_interval__": "5s", "__scrape_timeout__": "5s"}
"""For pages that never change, so that a busy machine can serve them all."""

SCRAPES: dict[str, Callable[[str], list[Target]]] = {
    "old": lambda node: [Target(exporters.dcgm(node, f'Hostname="{node}"'), OWN_POD)],
    "new": lambda node: [Target(exporters.dcgm(node, f'hostname="{node}"'), OWN_POD)],
    "honored": lambda node: [Target(exporters.dcgm(node, f'hostname="{node}"'), OWN_POD, True)],
    "per-process": lambda node: [Target(exporters.dcgm(node, f'hostname="{node}"', per_process=True), OWN_POD)],
    "relabelled": lambda node: [Target(exporters.dcgm(node, 'Hostname="exporter"'), {"kubernetes_node": node})],
    "twice": lambda node: SCRAPES["new"](node) + SCRAPES["honored"](node),
    "driver": lambda node: [Target(exporters.driver(node), OWN_POD, True)],
    "driver-not-honored": lambda node: [Target(exporters.driver(node), OWN_POD)],
    "both": lambda node: [*SCRAPES["driver"](node), Target(exporters.dcgm(node, 'Hostname="exporter"'), OWN_POD)],
}

OWNERS = {
    ("vision", "job-train"): ("train-0", "train-1"),
    ("vision", "pod-small"): ("small",),
    ("speech", "leaderworkerset-chat"): ("chat-leader", "chat-worker"),
    ("speech", "statefulset-note"): ("note-0", "note-1"),
    ("speech", "pod-large"): ("large",),
}

STANDBY = """muster_gpus{model="H100",state="used"} 5
muster_gpus{model="H100",state="free"} 2
muster_gpus{model="H100",state="failed"} 0
muster_domain_free_gpus_max{level="rack",model="H100"} 2
muster_fragmented_gpus 1
muster_rejected_nodes 0
"""
LEADER = """muster_leader 1
muster_gangs{state="Running"} 6
muster_waiting_gangs{reason="InsufficientGPUs",tenant="vision"} 2
muster_waiting_gangs{reason="InsufficientGPUs",tenant="speech"} 1
muster_oldest_wait_seconds{tenant="vision"} 90
muster_placement_links{quality="best"} 4
muster_placement_links{quality="worse"} 2
muster_placement_link_shortfalls{kind="sockets",reason="taken"} 2
muster_placed_gangs{level="node"} 6
muster_tenant_gpus{tenant="vision"} 3
muster_tenant_quota_gpus{tenant="vision"} 4
""" + "".join(
    f'muster_pod_info{{gpu_namespace="ml",gpu_pod="{pod}",tenant="{tenant}",workload="{workload}"}} 1\n'
    for (tenant, workload), pods in OWNERS.items()
    for pod in pods
)
RATES = {
    'muster_gpu_seconds_total{state="used",tenant="vision"}': 2700,
    'muster_gpu_seconds_total{state="idle",tenant="vision"}': 900,
    'muster_gpu_seconds_total{state="free"}': 1800,
    'muster_lost_gpu_seconds_total{cause="failure",tenant="vision"}': 450,
    'muster_evictions_total{reason="Preempted"}': 2,
    "muster_failed_plans_total": 0,
    **{f'muster_gang_written_seconds_bucket{{waited="false",le="{le}"}}': 1 for le in (1, "+Inf")},
    **{f'muster_extender_duration_seconds_bucket{{verb="filter",le="{le}"}}': 1 for le in (0.1, "+Inf")},
    **{f'muster_api_requests_total{{verb="read",resource="pods",code="{code}"}}': 3 for code in (200, 404, 409, 429)},
}
"""How much each counter grows in a second. The test shortens the range of every panel to four seconds."""

PANELS = {
    "muster.json": {
        "GPUs by state": {"used": 5, "free": 2, "failed": 0},
        "Largest gang that fits in one domain": {"rack H100": 2},
        "Free GPUs that the usual pods can't use": {"fragmented": 1},
        "GPU-hours of the last day, by state": {"used": 3, "idle": 1, "free": 2},
        "GPU-hours of the last day, by tenant": {"vision": 4},
        "GPU-hours lost in the last day": {"failure": 0.5},
        "Gangs by state": {"Running": 6},
        "Why gangs wait": {"InsufficientGPUs": 3},
        "Longest wait": {"vision": 90},
        "Placed gangs by the quality of their links": {"best": 4, "worse": 2},
        "What is worse than the best, and why": {"sockets: taken": 2},
        "Placed gangs by their smallest domain": {"node": 6},
        "GPUs of tenants": {"vision": 3},
        "Evicted gangs in the last hour": {"Preempted": 8},
        "Plans that failed in the last hour": {"failed": 0},
        "From the last pod of a gang to its release (99 %)": {"released": 0.99},
        "Answers to kube-scheduler (99 %)": {"filter": 0.099},
        "Requests to the API server that failed": {"read pods 429": 3},
        "GPUs with a fault": {},
        "Nodes that can't be planned on": {"left out": 0},
        "Alerts that fire": {MEMORY: 2},
        "GPU use": {"whole": 0.6, "shared": 0.15, "split": 0.3},
        "GPU memory in use": {"whole": 220 / 320, "shared": 48 / 160, "split": 24 / 80},
        "Replicas that lead": {"leaders": 1},
    },
    "muster-tenants.json": {
        "GPUs that run your gangs": {"vision": 3},
        "GPU-hours, running total of the last day": {"vision used": 3, "vision idle": 1},
        "Part of the quota that is used": {"vision": 0.75},
        "Why gangs wait": {"InsufficientGPUs": 3},
        "Longest wait": {"vision": 90},
        "Largest gang that would start now": {"rack H100": 2},
        "GPU use": {"vision": 0.9, "speech": 1 / 3, "ml": 0.3},
        "GPU memory in use": {"vision": 164 / 180, "speech": 128 / 220, "ml": 48 / 80},
        "Power": {"vision": 1200, "speech": 700, "ml": 100},
    },
}
"""The lines of each panel, by their legends."""

KV_CACHES = ("vllm:kv_cache_usage_perc", "vllm_kv_cache_usage_perc", "vllm:gpu_cache_usage_perc", "sglang:token_usage")
FAULT = 'muster_gpu_fault{Hostname="n",gpu="0",UUID="GPU-0",kind="xid",value="79",severity="fatal"} 1\n'
DRIVER, GATEWAY = "muster_dra_registered 1\n", "muster_gateway_policy_rejected 0\n"


def leader() -> str:
    ms = time.time_ns() // 10**6
    return STANDBY + LEADER + "".join(f"{name} {rate * ms / 1000} {ms}\n" for name, rate in RATES.items())


def clusters() -> Iterator[tuple[str, list[Target]]]:
    own = {"namespace": "muster-system", "pod": "muster-scheduler"}
    for number, (name, scrape) in enumerate(SCRAPES.items()):
        engine = Target(f"{KV_CACHES[number % len(KV_CACHES)]} 0.2\n", {"namespace": "ml", "pod": "chat-leader"})
        standby = Target(STANDBY + "muster_leader 0\n", own)
        fixed = standby, engine, *(target for node in exporters.NODES for target in scrape(node))
        yield name, [Target(leader, own), *(replace(each, labels={**each.labels, **SELDOM}) for each in fixed)]
    engine = Target('vllm:kv_cache_usage_perc{namespace="ml",pod="vllm-a"} 0.2\n')
    yield "file", [Target(Path(__file__).with_name("exporter.prom").read_text(), OWN_POD), engine]
    yield "no-pods", [Target(exporters.dcgm("whole", 'hostname="whole"', pods=False), OWN_POD)]
    yield "fault", [Target(DRIVER + FAULT), Target('muster_gpus{model="H100",state="failed"} 3\n')]
    exporter = exporters.dcgm("shared", 'hostname="shared"')
    for name in ("down", "gone"):
        yield (
            name,
            list(map(Target, ("muster_leader 1\n", "muster_leader 0\n", GATEWAY, DRIVER, exporter, "other 1\n"))),
        )
    yield "never-up", [Target(None, {"job": "muster-system/muster-gateway"}), Target(None, {"job": "mustering"})]


@pytest.fixture(scope="module")
def chart() -> list[dict[str, Any]]:
    """The objects of the recommended installation, with monitoring."""
    argv = [build.binary("helm"), "template", "muster", manifests.CHART, "--kube-version=v1.37.2"]
    argv += [
        "-f",
        manifests.CHART / "values-recommended.yaml",
        "--set=monitoring.operator=true,monitoring.dashboard=true",
    ]
    return list(filter(None, yaml.load_all(subprocess.check_output(argv), yaml.CSafeLoader)))


@pytest.fixture(scope="module")
def panels(chart: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    [files] = (item["data"] for item in chart if item["metadata"]["name"] == "muster-dashboard")
    return {
        name: {panel["title"]: target for panel in json.loads(text)["panels"] for target in panel.get("targets", ())}
        for name, text in files.items()
    }


@pytest.fixture(scope="module")
def site(chart: list[dict[str, Any]], tmp_path_factory: pytest.TempPathFactory) -> Iterator[scraped.Site]:
    groups = [group for item in chart if item["kind"] == "PrometheusRule" for group in item["spec"]["groups"]]
    groups += scraped.groups(*(manifests.CHART / f"files/{part}-alerts.yaml" for part in ("driver", "gateway")))
    targets = {
        f"{name}-{number}": replace(each, labels={**each.labels, "cluster": name})
        for name, some in clusters()
        for number, each in enumerate(some)
    }
    with scraped.site(tmp_path_factory.mktemp("site"), groups, targets) as made:
        yield made


def shows(site: scraped.Site, cluster: str, panel: dict[str, str], wanted: Any, tenant: str = ".+") -> None:
    query = re.sub(r"\[\d+[mhd]\]", "[4s]", panel["expr"]).replace("$cluster", cluster).replace("$tenant", tenant)
    legend = panel["legendFormat"].replace("{{", "{").replace("}}", "}")

    def lines() -> list[tuple[str, float]]:
        return sorted((legend.format(**each["metric"]), float(each["value"][1])) for each in site.running.query(query))

    eventually(lines, [(name, pytest.approx(value, rel=1e-4)) for name, value in sorted(wanted.items())])


def fire(site: scraped.Site, cluster: str, *wanted: str) -> None:
    """Wait until exactly these alerts fire in a cluster, each given by its severity and its summary."""

    def firing() -> list[str]:
        alerts = (each for each in site.running.alerts() if each["labels"].get("cluster") == cluster)
        return sorted(f"{each['labels']['severity']}: {each['annotations']['summary']}" for each in alerts)

    eventually(firing, sorted(wanted))


def full(owner: str, percent: float) -> str:
    return f"info: A GPU of {owner} has {percent}% of its memory in use"


def missing(what: str) -> str:
    return f"warning: A pod of {what} is down or missing"


@pytest.mark.parametrize("cluster", SCRAPES)
def test_every_panel_has_the_same_values_with_each_exporter(site, panels, cluster) -> None:
    for name, dashboard in panels.items():
        assert dashboard.keys() == PANELS[name].keys()
        for title, panel in dashboard.items():
            shows(site, cluster, panel, PANELS[name][title])
    shows(site, cluster, panels["muster-tenants.json"]["Power"], {"speech": 700}, "speech")


@pytest.mark.parametrize("cluster", SCRAPES)
def test_a_healthy_cluster_only_informs_once_for_each_workload_that_is_no_engine(site, cluster) -> None:
    fire(site, cluster, full("ml/job-train", 95), full("ml/pod-small", 80))


def test_the_default_scrape_of_dcgm_exporter_blames_neither_itself_nor_vllm(site, panels) -> None:
    fire(site, "file", full("ml/pod-train-a", 90.12), full("ml/pod-mig-a", 90.12))
    shows(site, "file", panels["muster.json"]["GPU use"], {"n00": 0.9, "n01": 0.1})
    shows(site, "file", panels["muster.json"]["GPU memory in use"], dict.fromkeys(("n00", "n01", "n02"), 73 / 81))
    shows(site, "file", panels["muster-tenants.json"]["Power"], {"ml": 1800})


def test_the_memory_alert_names_the_node_if_the_exporter_names_no_pod(site) -> None:
    fire(site, "no-pods", full("node whole", 95))


def test_pods_keep_their_workloads_while_there_is_no_leader(site) -> None:
    memory = full("ml/job-train", 95), full("ml/pod-small", 80)
    fire(site, "new", *memory)
    site.targets["new-0"].text = "muster_leader 0\n"
    eventually(lambda: site.running.query('count_over_time(muster_pod_info{cluster="new"}[3s])'), [])
    fire(site, "new", *memory, "critical: No replica of muster-scheduler is the leader")
    site.targets["new-0"].text = leader


def test_the_page_for_a_gpu_lasts_while_its_driver_is_down(site, panels) -> None:
    page = "critical: GPU 0 of n has the fault xid 79"
    fire(site, "fault", page)
    site.targets["fault-0"].text = None
    eventually(lambda: site.running.value('max_over_time(up{instance="fault-0"}[3s])'), 0)
    fire(site, "fault", page, missing("muster-driver at fault-0"))
    shows(site, "fault", panels["muster.json"]["GPUs with a fault"], {"xid": 1, "all failed GPUs": 3})
    site.targets["fault-0"].text = DRIVER
    fire(site, "fault")


def test_lost_targets_are_reported_but_not_those_of_removed_nodes_or_other_programs(site) -> None:
    known = 'count(count_over_time(muster:target:info{cluster=~"down|gone"}[1h]) > 3)'
    eventually(lambda: site.running.value(known), 10)
    fire(site, "down")
    for number in range(1, 6):
        site.targets[f"down-{number}"].text = None
        del site.targets[f"gone-{number}"]
    site.announce()
    programs = "muster-scheduler", "muster-gateway", "muster-driver", "dcgm-exporter"
    fire(site, "down", *(missing(f"{program} at down-{number}") for number, program in enumerate(programs, 1)))
    fire(site, "gone", missing("muster-scheduler"), missing("muster-gateway"))
    fire(site, "never-up", missing("muster-gateway at never-up-0"))
