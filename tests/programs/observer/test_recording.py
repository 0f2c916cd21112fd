"""What the observer records of jobs and nodes, also across restarts."""

import orjson
import pytest

from scheduler.core.model import names
from scheduler.programs.observer import observer_config, observers, record_folder, records
from simulator.fleet import fleets
from simulator.observed import histories
from simulator.trace import traces
from tests.programs.observer import clusters
from tests.programs.observer.clusters import T0
from tests.scenarios.operators import operator_table
from tests.testbed.fleet import nodes, presets, vendor_slices


@pytest.fixture
def cluster(tmp_path):
    return clusters.Cluster(tmp_path)


def test_jobs_have_their_times(tmp_path):
    assert clusters.busy_hour(tmp_path).jobs() == [
        ("ml/pod-old#1", "running", -500, -500, -500, 3600),
        ("ml/job-a#2", "ended", 100, 100, 102, 1902),
        ("ml/job-b#3", "ended", 200, 200, 1904, 2904),
        ("ml/job-c#4", "ended", 300, 300, 1904, 2504),
    ]


def test_the_simulator_reads_the_volume_as_it_is(cluster):
    declared = {names.EXPECTED_S: "7200", names.REQUIRED_LEVEL: "muster.dev/rack"}
    cluster.put("namespaces", {"metadata": {"name": "ml", "labels": {names.TENANT: "vision"}}})
    cluster.start().job("a", 2, declared, priority=5).job("b", 1, gpus=2).pod("web", clusters.pod_spec(1, "cpu"))
    cluster.at(3).bind(a_0="n0", a_1="n1", b_0="n2").at(103).finish("a-0", "a-1", "b-0").stop()
    trace = traces.read(cluster.folder / records.TRACE)
    a, b = trace.gang(0), trace.gang(1)
    assert (len(trace), trace.duration_s.tolist()) == (2, [100, 100])
    assert (a.size, a.gpus, a.tenant, a.priority, a.expected_s, a.constraint.required) == (
        2,
        16,
        "vision",
        5,
        7200,
        "rack",
    )
    assert (b.gpus, b.expected_s) == (2, 0), "the true run time is not declared"
    fleet = fleets.read(str(cluster.folder / records.FLEET))
    assert [(len(node.gpus), fleet.ancestor_at_level(node.name, "rack")) for node in fleet.nodes()] == [
        (8, rack) for rack in "aabb"
    ]


def test_time_in_kueue_is_a_part_of_the_job(cluster):
    cluster.start().at(10).job("a", 2, suspended=True).workload("a").job("b", 3, suspended=True).workload("b")
    cluster.at(500).admit("a").at(503).bind(a_0="n0", a_1="n1")
    cluster.at(800).conditions("a", "Evicted").at(805).delete("pods", "a-0", "a-1")
    cluster.at(900).admit("a").at(901).bind(a_0="n2", a_1="n3").at(1000)
    assert sorted(cluster.jobs()) == [
        ("ml/job-a#1", "ended", 10, 500, 503, 805),
        ("ml/job-a#3", "running", 805, 900, 901, 1000),
        ("ml/job-b#2", "suspended", 10, None, None, 1000),
    ]
    assert {(job.gang.gpus, job.gang.priority) for job in histories.read(cluster.files()).jobs} == {(16, 70), (24, 70)}


def test_a_gated_pod_is_queued_when_its_gate_is_removed(cluster):
    cluster.start().at(5).pod("p", clusters.pod_spec(schedulingGates=[{"name": "example.com/quota"}]))
    cluster.at(400).change("pods", "p", lambda pod: pod["spec"].pop("schedulingGates")).at(402).bind(p="n0").at(500)
    assert cluster.jobs() == [("ml/pod-p#1", "running", 5, 400, 402, 500)]


def test_a_job_that_is_recreated_while_its_pods_terminate_is_another_one(cluster):
    cluster.start().job("a", 1).bind(a_0="n0").at(100).delete("jobs", "a")
    cluster.change("pods", "a-0", lambda pod: pod["metadata"].update(deletionTimestamp=clusters.stamp(130)))
    cluster.at(110).job("a", 1, suspended=True).change("jobs", "a", lambda job: job["spec"].update(suspend=False))
    cluster.pod("a-new", ownerReferences=cluster.owners("a")).at(130).delete("pods", "a-0").bind(a_new="n0").at(200)
    assert cluster.jobs() == [("ml/job-a#1", "ended", 0, 0, 0, 130), ("ml/job-a#2", "running", 110, 110, 130, 200)]


def test_jobs_that_begin_or_end_while_the_observer_is_down(cluster):
    cluster.at(-50).pod("before").bind(before="n0").finish("before").at(0).start()
    cluster.job("lasts", 1).job("fails", 1).job("deleted", 1).job("done", 1)
    cluster.bind(lasts_0="n0", fails_0="n1", deleted_0="n2", done_0="n3").at(50).finish("done-0").at(100).stop()
    cluster.at(200).finish("fails-0", phase="Failed").delete("pods", "deleted-0").job(
        "within", 2, {names.EXPECTED_S: "60"}
    )
    cluster.at(205).bind(within_0="n1", within_1="n2").at(300).finish("within-0", "within-1").job("begins", 1)
    cluster.at(301).bind(begins_0="n1").at(1000).start().at(1100).stop().start()
    assert sorted((name.partition("#")[0], *rest) for name, *rest in cluster.jobs()) == [
        ("ml/job-begins", "running", 300, 300, 301, 1100),
        ("ml/job-deleted", "ended", 0, 0, 0, 100),
        ("ml/job-done", "ended", 0, 0, 0, 50),
        ("ml/job-fails", "ended", 0, 0, 0, 200),
        ("ml/job-lasts", "running", 0, 0, 0, 1100),
        ("ml/job-within", "ended", 200, 200, 205, 300),
    ]
    history = histories.read(cluster.files())
    assert history.gaps == ((T0 + 100, T0 + 1000), (T0 + 1100, T0 + 1100))
    assert [job.gang.name for job in history.jobs if job.estimated] == ["ml/job-deleted#1"]
    assert [(job.gang.size, job.gang.expected_s) for job in history.jobs if "within" in job.gang.name] == [(2, 60)]


def test_nodes_come_and_go(cluster):
    cluster.start().at(100).change("nodes", "n0", lambda node: node["spec"].update(unschedulable=True))
    cluster.at(200).change("nodes", "n0", lambda node: node["spec"].clear()).delete("nodes", "n1")
    cluster.put("nodes", clusters.node("n4", "c"))
    cluster.put("nodes", clusters.node("cpu", gpus=0))
    cluster.at(300).stop().delete("nodes", "n2").at(400).start().at(500)
    history = histories.read(cluster.files())
    assert {name: [(a - T0, b - T0) for a, b in own] for name, own in history.in_service.items()} == {
        "n0": [(0, 100), (200, 500)],
        "n1": [(0, 200)],
        "n2": [(0, 400)],
        "n3": [(0, 500)],
        "n4": [(200, 500)],
    }


@pytest.mark.parametrize("driver", ["gpu.muster.dev", "gpu.nvidia.com"])
def test_claims_of_dra_drivers(tmp_path, driver):
    cluster = clusters.Cluster(tmp_path, racks={})
    for body in next(nodes.bodies(presets.Fleet("dra", presets.blocks(1, 1, "hgx-h100", 1), driver=driver))):
        item = orjson.loads(body.data)
        cluster.put(f"{item['kind'].lower()}s", item)
    [name] = (name for plural, _, name in cluster.objects if plural == "/nodes")
    cluster.change("nodes", name, lambda node: node["status"].update(conditions=[{"type": "Ready", "status": "True"}]))
    selector = {"cel": {"expression": f"device.driver == '{driver}' && device.attributes['{driver}'].type == 'gpu'"}}
    cluster.put("deviceclasses", {"metadata": {"name": "gpu"}, "spec": {"selectors": [selector]}})
    four = {"devices": {"requests": [{"name": "gpus", "exactly": {"deviceClassName": "gpu", "count": 4}}]}}
    cluster.put("resourceclaimtemplates", {"metadata": {"namespace": "ml", "name": "four"}, "spec": {"spec": four}})
    claims = [{"name": "gpus", "resourceClaimTemplateName": "four"}]
    cluster.start().job("a", 2, gpus=1, resource="cpu", resourceClaims=claims).at(2).bind(a_0=name, a_1=name).at(100)
    answer = cluster.stop().start().report()
    assert (answer["gpus"], answer["jobs"]["compared"], answer["figures"]["utilisation"]["muster"]) == (8, 1, 0.98)


def test_the_row_of_a_job_with_many_completions_is_bounded(cluster):
    cluster.start().job("a", 2, {"muster.dev/min-member": "2"}, completions=100).bind(a_0="n0", a_1="n1")
    for index in range(2, 100):
        cluster.at(index).finish(f"a-{index - 1}").job_pods("a", [index]).bind(**{f"a_{index}": "n1"})
        cluster.at(index).delete("pods", f"a-{index - 1}")
    [job] = histories.read(cluster.at(200).files()).jobs
    assert len(job.runs) == 68 and job.gpu_seconds(T0, T0 + 200) == 16 * 200
    assert not cluster.observer.record.state.finished_pods


@pytest.mark.parametrize(
    ("driver", "devices"),
    [
        ("gpu.amd.com", vendor_slices.amd()),
        ("gpu.intel.com", vendor_slices.intel()),
        (
            "gpu.muster.dev",
            [
                vendor_slices.device(
                    f"accelerator-{i}", {"type": "accelerator", "kind": "npu", "productName": "Gaudi3"}
                )
                for i in range(8)
            ],
        ),
    ],
)
def test_claims_of_other_vendors(tmp_path, driver, devices):
    cluster = clusters.Cluster(tmp_path, racks={})
    cluster.put("nodes", clusters.node("n0", gpus=0))
    cluster.put("resourceslices", vendor_slices.resource_slice(driver, "n0", devices))
    cluster.put("deviceclasses", vendor_slices.device_class(driver))
    four = {"devices": {"requests": [{"name": "gpus", "exactly": {"deviceClassName": driver, "count": 4}}]}}
    cluster.put("resourceclaimtemplates", {"metadata": {"namespace": "ml", "name": "four"}, "spec": {"spec": four}})
    claims = [{"name": "gpus", "resourceClaimTemplateName": "four"}]
    answer = cluster.start().job("a", 1, gpus=1, resource="cpu", resourceClaims=claims).bind(a_0="n0").at(100).report()
    assert (answer["gpus"], answer["jobs"]["compared"], answer["figures"]["utilisation"]["muster"]) == (8, 1, 0.5)


@pytest.mark.parametrize("name", operator_table.OPERATORS)
def test_the_gang_of_every_operator_is_one_job(cluster, name):
    """Its second pod is created late, and starts later still."""
    operator, owners = operator_table.OPERATORS[name], []
    cluster.start()
    for each in operator.resources:
        named = {"apiVersion": each.api_version, "kind": each.kind}
        item = named | {"metadata": {"namespace": "ml", "name": each.name}, "spec": dict(each.spec)}
        uid = cluster.put(f"{each.api_version}/{each.kind.lower()}s", item)["metadata"]["uid"]
        owners.append(named | {"name": each.name, "uid": uid, "controller": True})
    owners = owners[:1] if operator.owns_pods else []
    if operator.companion:
        cluster.pod("head", clusters.pod_spec(1, "cpu"), labels=dict(operator.companion), ownerReferences=owners)
    for index in range(2):
        labels = {key: text.format(index=index) for key, text in operator.labels.items()}
        marks = {"labels": labels, "annotations": dict(operator.annotations), "ownerReferences": owners}
        cluster.at(10 * index).pod(f"g-{index}", clusters.pod_spec(**operator.spec), **marks)
    [(_, *times)] = cluster.bind(g_0="n0").at(100).bind(g_1="n1").at(200).jobs()
    assert times == ["running", 0, 10, 100, 200]


def test_the_devices_of_extra_drivers_count_as_gpus(tmp_path):
    config = observer_config.Config(extra_drivers="npu.example.com, gpu.amd.com")
    observer = observers.Observer(config, None, record_folder.RecordFolder(tmp_path, 1 << 20))
    drivers = observer._recorder.cache.options.drivers
    assert drivers[-1] == "npu.example.com" and drivers.count("gpu.amd.com") == drivers.count("gpu.nvidia.com") == 1
