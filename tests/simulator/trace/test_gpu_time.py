"""A job runs while its pods hold GPUs, however the cluster's history is written down."""

import copy
import random

import pytest

from scheduler.programs.observer import records
from simulator.trace import jobs, summary
from tests.programs.observer import clusters
from tests.scenarios.operators import operator_table
from tests.simulator.trace import record_files
from tests.simulator.trace.record_files import condition, item, owned_by, pod_spec, ran


@pytest.fixture
def dump(tmp_path):
    return lambda *items: record_files.read(tmp_path, {"kind": "List", "items": items})


def held_hours(trace):
    made = summary.summarise(trace)
    return made.gpu_hours - made.estimated_gpu_hours


def hours(trace):
    return pytest.approx(held_hours(trace))


def test_pending_time_is_a_wait(dump):
    owners, pods = record_files.queued_jobs()
    for trace in (dump(*pods), dump(*owners, *pods)):
        assert (hours(trace), trace.recorded_wait_s.tolist(), trace.notes) == (32, [0, 3600, 7200, 10_800], ())
    assert dump(*owners).notes[0].startswith("4 workloads had no pods in the dump, so the run time is an estimate")
    assert hours(dump(*owners, *pods, *pods)) == 32


def test_running_pods_count_until_the_last_heartbeat_of_a_node(dump):
    pod = item("Pod", "p", pod_spec(8), {"phase": "Running", "startTime": "2026-11-02T10:00:00Z"})
    node = item("Node", "n", {}, {"conditions": [{"type": "Ready", "lastHeartbeatTime": "2026-11-03T10:00:00Z"}]})
    assert hours(dump(pod, node)) == 8 * 24


def workload(conditions, metadata=None, **status):
    spec = {"podSets": [{"name": "main", "count": 1, "template": {"spec": pod_spec(8)}}]}
    return item("Workload", "long", spec, {"conditions": conditions, **status}, **(metadata or {}))


READMITTED = [condition("Requeued", "19:00"), condition("Admitted", "20:00"), condition("Finished", "22:00")]
OF_JOB = owned_by("Job", "long")
URGENT = ran("urgent", 19, 20, created=19)


@pytest.mark.parametrize("field", ["accumulatedPastExecutionTimeSeconds", "accumulatedPastExexcutionTimeSeconds"])
@pytest.mark.parametrize("remaining", range(3))
def test_the_run_before_a_preemption_counts_once(dump, field, remaining):
    pods = [ran("second", 20, 22, created=20, **OF_JOB), ran("first", 9, 19, **OF_JOB)][:remaining]
    trace = dump(workload(READMITTED, OF_JOB, **{field: 36_000}), URGENT, *pods)
    assert (hours(trace), sorted(trace.duration_s / 3600), trace.recorded_wait_s[0]) == (104, [1, 2, 10], 0)
    assert ("before an eviction" in str(trace.notes)) == (remaining < 2)


def test_owners_that_wait_do_not_run(dump):
    evicted = [condition("Admitted", "11:00") | {"status": "False"}, condition("QuotaReserved", "12:00")]
    pending = item("Job", "j", record_files.JOB["spec"], {"startTime": "2026-11-02T09:00:00Z", "active": 2, "ready": 0})
    assert hours(dump(workload(evicted, accumulatedPastExecutionTimeSeconds=7200), pending, URGENT)) == 16 + 8


@pytest.mark.parametrize(
    ("kind", "metadata"),
    [
        ("PyTorchJob", owned_by("PyTorchJob", "long")),
        ("RayJob", {"labels": {"ray.io/cluster": "long-x7k2p"}}),
        ("TrainJob", {"labels": {"jobset.sigs.k8s.io/jobset-name": "long"}}),
        ("AppWrapper", {"annotations": {"kueue.x-k8s.io/workload": "long"}}),
        ("AppWrapper", {"labels": {"workload.codeflare.dev/appwrapper": "long"}}),
    ],
)
def test_a_workload_and_its_pods_count_once(dump, kind, metadata):
    assert hours(dump(workload(READMITTED, owned_by(kind, "long")), ran("p", 21, 22, **metadata))) == 8


@pytest.mark.parametrize("name", operator_table.OPERATORS)
def test_pods_form_the_gangs_of_the_scheduler(dump, name):
    operator, pods = operator_table.OPERATORS[name], []
    owner = operator.resources[0] if operator.owns_pods else None
    for index in range(2):
        labels = {key: text.format(index=index) for key, text in operator.labels.items()}
        metadata = owned_by(owner.kind, owner.name, apiVersion=owner.api_version) if owner else {}
        spec = pod_spec(8) | dict(operator.spec)
        pods.append(ran(f"g-{index}", 9, 10, spec, labels=labels, annotations=dict(operator.annotations), **metadata))
    assert dump(*pods).gpus().tolist() == [16]


def test_a_retry_and_a_late_pod_are_jobs_of_their_own(dump):
    pods = [ran("a", 9, 10, **OF_JOB), ran("b", 12, 20, created=10, **OF_JOB), ran("c", 15, 16, created=15, **OF_JOB)]
    trace = dump(*pods)
    assert (list(trace.duration_s / 3600), list(trace.recorded_wait_s / 3600)) == ([1, 8, 1], [0, 2, 0])


@pytest.mark.parametrize(("completions", "gpus"), [(2, [16]), (9, [8, 8])])
def test_the_pods_of_a_sweep_are_no_gang(dump, completions, gpus):
    job = item("Job", "long", record_files.JOB["spec"] | {"completions": completions}, {})
    assert dump(job, ran("a", 9, 10, **OF_JOB), ran("b", 9, 12, **OF_JOB)).gpus().tolist() == gpus


def test_deleted_pods_and_other_kinds_are_named(dump):
    job = item("Job", "long", record_files.JOB["spec"], {"succeeded": 2})
    lost, other = dump(job, ran("p", 9, 10, **OF_JOB), item("RayJob", "r", {}, {})).notes
    assert lost.endswith("whose GPU time is missing (nlp/long)") and other.endswith("(RayJob)")


def exactly(device_class, count=1, **more):
    return {"exactly": {"deviceClassName": device_class, "count": count, **more}}


def selecting(expression):
    return {"selectors": [{"cel": {"expression": expression}}]}


def claiming(request):
    template = item("ResourceClaimTemplate", "t", {"spec": {"devices": {"requests": [{"name": "g", **request}]}}}, {})
    return [ran("claim", 10, 14, {"resourceClaims": [{"name": "g", "resourceClaimTemplateName": "t"}]}), template]


def requesting(resource):
    return [ran("other", 10, 14, {"containers": [{"resources": {"limits": {resource: "8"}}}]})]


CLASS = item("DeviceClass", "big", selecting("device.driver == 'gpu.amd.com'") | {"extendedResourceName": "x.io/a"}, {})
EIGHT = exactly("gpu.nvidia.com", 8)


@pytest.mark.parametrize(
    ("items", "gpus", "noted"),
    [
        (requesting("nvidia.com/gpu-default"), 0, "gpu-default, which is not counted"),
        (claiming(EIGHT), 8, ""),
        (claiming(EIGHT["exactly"]), 8, ""),
        (claiming(EIGHT)[:1], 0, "claims that are not counted"),
        ([*claiming(exactly("big", 2)), CLASS], 2, ""),
        (claiming(exactly("big", 2)), 0, "add deviceclasses"),
        (claiming(exactly("shared.muster.dev", capacity={"requests": {"milli": "250"}})), 0.25, ""),
        (claiming(exactly("mig.nvidia.com", 7, **selecting("d.profile == '1g.5gb'"))), 1, ""),
        (claiming(exactly("gpu.nvidia.com", allocationMode="All")), 0, "every gpu.nvidia.com device"),
        (claiming(exactly("gpu.nvidia.com", adminAccess=True)), 0, "had no GPUs"),
        (claiming(exactly("nic.muster.dev")), 0, "had no GPUs"),
        (claiming({"firstAvailable": [{"name": "a"} | EIGHT["exactly"]]}), 8, "estimated by the first"),
        (requesting("amd.com/gpu"), 8, ""),
        (requesting("deviceclass.resource.kubernetes.io/gpu.nvidia.com"), 8, ""),
        ([*requesting("x.io/a"), CLASS], 8, ""),
        (requesting("huawei.com/Ascend910"), 0, "huawei.com/Ascend910, which is not counted"),
    ],
)
def test_every_request_is_counted_or_named(dump, items, gpus, noted):
    trace = dump(ran("plugin", 9, 10), *items)
    assert (hours(trace), [noted in note for note in trace.notes]) == (8 + 4 * gpus, [True] * bool(noted))


def test_a_shared_claim_counts_once_with_its_allocated_devices(dump):
    every = {"devices": {"requests": [{"name": "g", **exactly("gpu.nvidia.com", allocationMode="All")}]}}
    claim = item("ResourceClaim", "c", every, {"allocation": {"devices": {"results": [{"request": "g"}] * 4}}})
    spec = {"resourceClaims": [{"name": "g", "resourceClaimName": "c"}]}
    pods = [ran(f"p{start}", start, end, spec) for start, end in ((9, 12), (10, 11), (11, 14), (16, 17))]
    assert hours(dump(claim, *pods)) == 4 * 6


RESOURCES = {"nvidia.com/gpu": 1, "amd.com/gpu": 1, "nvidia.com/mig-1g.5gb": 1 / 7}


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.slow
@pytest.mark.regression
def test_a_history_has_the_same_gpu_hours_in_every_form(tmp_path, dump, seed):
    """Pods wait, start one by one, fail and are replaced. At the end, some still wait or run."""
    draw, cluster = random.Random(seed), clusters.Cluster(tmp_path).start()
    pending, running, held_s = {}, {}, 0.0
    for step in range(40):
        cluster.at(cluster.now + (pause := draw.choice((0, 1, 40, 400))))
        held_s += pause * sum(running.values())
        action = draw.random()
        if action < 0.15 or not (pending or running):
            resource, size, gpus = draw.choice(list(RESOURCES)), draw.randint(1, 3), draw.randint(1, 8)
            cluster.job(f"j{step}", size, completions=size * draw.randint(1, 2), gpus=gpus, resource=resource)
            cluster.change(
                "jobs", f"j{step}", lambda job: job.update(status={"startTime": clusters.stamp(cluster.now)})
            )
            pending |= {f"j{step}-{index}": gpus * RESOURCES[resource] for index in range(size)}
        elif pending and (action < 0.65 or not running):
            name = draw.choice(list(pending))
            running[name] = pending.pop(name)
            cluster.bind(**{name: draw.choice(list(clusters.RACKS))})
        else:
            name, phase = draw.choice(list(running)), draw.choice(("Succeeded", "Failed"))
            gpus, old = running.pop(name), cluster.finish(name, phase=phase).get("pods", name)
            if phase == "Failed":
                metadata = {key: old["metadata"][key] for key in ("ownerReferences", "labels", "annotations")}
                cluster.pod(f"{name}r", {"containers": old["spec"]["containers"]}, **metadata)
                pending[f"{name}r"] = gpus
    every = list(cluster.objects.values())
    draw.shuffle(every)
    forms = [dump(*(each for each in every if each["kind"] == "Pod")), dump(*every)]
    forms.append(record_files.read(tmp_path, cluster.files()[records.TRACE].decode()))
    assert [held_hours(each) for each in forms] == pytest.approx([held_s / 3600] * 3, rel=1e-5)


def test_a_record_names_what_is_not_exact(tmp_path):
    cluster = clusters.busy_hour(tmp_path).job("waits", 1).stop().delete("pods", "old").at(4000).start()
    notes = str(record_files.read(tmp_path, cluster.files()[records.TRACE].decode()).notes)
    assert all(text in notes for text in ("estimate (ml/pod-old", "same GPU-hours (ml/job-b", "run time (ml/job-waits"))


def places(value):
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        yield value, key
        yield from places(value[key])


@pytest.mark.slow
@pytest.mark.regression
def test_a_damaged_dump_is_read_or_refused(dump):
    items = [workload(READMITTED, OF_JOB, accumulatedPastExecutionTimeSeconds=60), ran("p", 20, 22, **OF_JOB)]
    items += [*claiming(exactly("big")), CLASS, record_files.JOB, record_files.JOB_SET]
    draw, outcomes = random.Random(0), set()
    for _ in range(300):
        damaged = copy.deepcopy(items)
        for parent, key in draw.sample(list(places(damaged)), 2):
            parent[key] = draw.choice([None, "", "x", -1, 0, 1e300, 2**70, True, [], [1], {}, {"a": 1}])
        try:
            outcomes.add(summary.summarise(dump(*damaged)).gpu_hours > 0)
        except jobs.TraceError:
            outcomes.add("refused")
    assert outcomes == {True, "refused"}
