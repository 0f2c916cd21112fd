"""Each rule of the checker fails on a planted violation, and passes once the one wrong fact is put right."""

import pytest

from benchmarks.week.checker import causes, estimates, observers
from benchmarks.week.checker.complaints import Rule
from scheduler.common.apiserver import timestamps
from tests.scenarios.differential import node_pools
from tests.support import mock_clusters, operator_manifests


def named(key, **more):
    namespace, name = key.split("/")
    return {"metadata": {"namespace": namespace, "name": name, **more}}


class Script:
    """Writes API objects for the nodes a0, a1, b0 and b1, whose letters are racks. Tenants x and y own 16 GPUs each."""

    def __init__(self):
        self.observer, self.now, self.pods, self.jobs = observers.Observer(), 0, {}, {}
        for name in ("a0", "a1", "b0", "b1"):
            self.node(name)
        for name in "xy":
            self.tenant(name)

    def put(self, kind, item, deleted=False):
        self.observer.observe(self.now, kind, item, deleted)

    def node(self, name, **spec):
        node = node_pools.new_node(name, "zone") | {"spec": spec}
        node["metadata"]["labels"]["nvidia.com/gpu.clique"] = name[0]
        self.put("nodes", node)

    def tenant(self, name, **limits):
        self.put("tenants", {"metadata": {"name": name}, "spec": {"quotas": [{"nominal": 16, **limits}]}})

    def job(self, key, on="", pods=1, gpus=8, priority=0, requests=None, **notes):
        notes = {"muster.dev/" + name.replace("_", "-"): value for name, value in notes.items()}
        spec = {
            "parallelism": len(on.split()) or pods,
            "template": operator_manifests.template(gpus, priority=priority),
        }
        spec["template"]["spec"]["containers"][0]["resources"]["limits"].update(requests or {})
        self.jobs[key] = named(key, annotations=notes) | {"spec": spec}
        self.put("jobs", self.jobs[key])
        self.create(key, spec["parallelism"], gpus, {"kind": "Job", "name": key[2:]}, requests=requests)
        self.bind(key, on)

    def service(self, key, on=""):
        self.put("deployments", named(key) | {"spec": {"replicas": 2}})
        self.create(key, 2, 8, {"kind": "ReplicaSet", "name": f"{key[2:]}-r1"})
        self.bind(key, on)

    def create(self, key, count, gpus, *owners, requests=None):
        self.pods[key] = [
            named(f"{key}-{n}", ownerReferences=owners)
            | operator_manifests.template(gpus)
            | {"status": {"phase": "Pending"}}
            for n in range(count)
        ]
        for pod in self.pods[key]:
            pod["spec"]["containers"][0]["resources"]["limits"].update(requests or {})
            self.put("pods", pod)

    def bind(self, key, nodes):
        for pod, node in zip(self.pods[key], nodes.split(), strict=False):
            pod["spec"]["nodeName"] = node
            pod["status"] = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
            self.put("pods", pod)

    def evict(self, key, reason="QuotaReclaimed", only=None, grace_s=30):
        """Delete pods, and create them again. A suspension gives no reason."""
        for pod in self.pods[key][:only]:
            if reason:
                pod["status"]["conditions"].append({"type": "DisruptionTarget", "status": "True", "reason": reason})
            self.put("pods", pod | {"metadata": pod["metadata"] | {"deletionGracePeriodSeconds": grace_s}})
            self.put("pods", pod, deleted=True)
            pod["spec"].pop("nodeName", None)
            pod["status"] = {"phase": "Pending", "conditions": []}
            self.put("pods", pod)

    def succeed(self, key, *indexes):
        for index in indexes:
            self.put("pods", self.pods[key][index] | {"status": {"phase": "Succeeded"}})

    def end(self, key, how="Complete"):
        self.put("jobs", self.jobs[key] | {"status": {"conditions": [{"type": how, "status": "True"}]}})
        for pod in self.pods[key]:
            self.put("pods", pod, deleted=True)

    def expect(self, key, *minutes, reason="InsufficientGPUs"):
        """Show the earliest, median and latest start, counted from now. Without times, withdraw them."""
        stamps = (timestamps.timestamp(self.now + 60 * each) for each in minutes)
        status = {"reason": reason, "starts": dict(zip(("earliest", "median", "latest"), stamps, strict=False))}
        self.put("gangplacements", named(key.replace("/", "/job-")) | {"status": status})

    def wait(self, minutes):
        self.now += 60 * minutes


PLANTED = []


def plants(rule, workload="x/it"):
    return lambda play: PLANTED.append(pytest.param(rule, workload, play, id=play.__name__))


@plants(Rule.FITS)
def a_borrower_waits_beside_free_gpus(s, wrong):
    s.job("x/own", "a0 a1")
    s.job("x/it")
    s.wait(16 if wrong else 14)


@plants(Rule.FITS)
def the_free_gpus_may_be_lent(s, wrong):
    s.tenant("y", lendingLimit=8 if wrong else 7)
    s.job("x/own", "a0 a1")
    s.job("x/it")
    s.wait(16)


@plants(Rule.WITHIN_QUOTA)
def an_owner_waits_for_a_borrower(s, wrong):
    s.job("x/own", "a0")
    s.job("y/loan", "a1 b0 b1")
    s.job("x/it", pods=1 if wrong else 2)
    s.wait(16)


@plants(Rule.WITHIN_QUOTA)
def memory_within_a_gpus_share_costs_no_quota(s, wrong):
    s.job("x/own", "a0", requests={"memory": "2048Gi"})
    s.job("y/loan", "a1 b0 b1")
    s.job("x/it", pods=8, gpus=1, requests={"memory": "256Gi" if wrong else "500Gi"})
    s.wait(16)


@plants(Rule.FITS)
def the_free_gpus_have_cpus(s, wrong):
    s.job("x/own", "a0 a1")
    s.job("y/own", "b0 b1", gpus=1, requests={"cpu": "96" if wrong else "192"})
    s.job("x/it", gpus=4)
    s.wait(16)


@plants(Rule.COVERED)
def a_team_loses_more_small_jobs_than_it_borrowed(s, wrong):
    s.job("x/it", "a0", gpus=4)
    s.job("x/old", "a0", gpus=4)
    s.job("x/large", "a1")
    s.job("x/loan", "b0", gpus=4 if wrong else 8)
    s.wait(10)
    s.evict("x/old")
    s.evict("x/it")
    s.job("y/owner", "a0")


@plants(Rule.BEHIND_LOWER)
def a_raised_job_does_not_preempt(s, wrong):
    s.job("x/own", "a0 a1")
    s.job("y/own", "b0 b1")
    s.job("x/alike")
    s.job("x/it")
    spec = {"workload": {"namespace": "x", "name": "it"}, "priority": int(wrong)}
    s.put("priorityoverrides", {"metadata": {"name": "raised"}, "spec": spec})
    s.wait(16)


@plants(Rule.BEHIND_LOWER)
def a_lower_priority_runs(s, wrong):
    s.job("x/own", "a0 a1", priority=-wrong)
    s.job("y/own", "b0 b1", priority=-1)
    s.job("x/it")
    s.wait(16)


@plants(Rule.HALF)
def one_pod_is_missing(s, wrong):
    s.job("x/it", "a0 a1")
    s.evict("x/it", "EvictionByEvictionAPI", only=1) if wrong else s.succeed("x/it", 0)
    s.wait(16)


@plants(Rule.HANGS)
def no_pod_replaces_the_one_on_a_dead_node(s, wrong):
    for key, nodes in (("x/own", "a0 a1"), ("y/own", "b0"), ("x/it", "b1")):
        s.job(key, nodes)
    s.node("b1", taints=[mock_clusters.UNREACHABLE])
    s.wait(14)
    if not wrong:
        s.evict("x/it", "NodeUnreachable")
    s.wait(60)


@plants(Rule.HANGS)
def the_lost_pod_is_removed_and_the_job_stays_suspended(s, wrong):
    for key, nodes in (("x/own", "a0 a1"), ("y/own", "b0"), ("x/it", "b1")):
        s.job(key, nodes)
    s.node("b1", taints=[mock_clusters.UNREACHABLE if wrong else mock_clusters.CORDONED])
    s.put("pods", s.pods["x/it"][0], deleted=True)
    s.wait(16)


@plants(Rule.REPLICA_WAITS)
def a_replica_is_pending(s, wrong):
    s.service("x/it", "a0")
    s.wait(11 if wrong else 9)


@plants(Rule.NOTEBOOK_WAITS, "x/it-0")
def a_notebook_is_pending(s, wrong):
    s.job("x/own", "a0" if wrong else "a0 a1")
    s.create("x/it", 1, 1)
    s.wait(6)


@plants(Rule.HELD_STARTS)
def a_held_job_starts(s, wrong):
    s.job("x/it", hold="true")
    s.wait(60)
    s.bind("x/it", "a0" * wrong)


@plants(Rule.HELD_STARTS)
def a_stopped_team_starts_a_job(s, wrong):
    s.put("queuestops", {"metadata": {"name": "stop"}, "spec": {"tenant": "x" if wrong else "y"}})
    s.job("x/it", "a0")


@plants(Rule.OVERTAKEN)
def an_equal_job_starts_before_a_raised_one(s, wrong):
    s.job("x/it", pods=2)
    spec = {"workload": {"namespace": "x", "name": "it"}, "priority": 9}
    s.put("priorityoverrides", {"metadata": {"name": "raised"}, "spec": spec})
    s.job("x/other", "a0 a1" if wrong else "a0")


@plants(Rule.SPLIT)
def a_job_takes_the_first_nodes_that_a_gang_leaves(s, wrong):
    s.job("y/wide", "a0 a1 b0 b1")
    s.succeed("y/wide", 0, 1, 2)
    s.job("x/it", "a0 b0" if wrong else "a0 a1")


@plants(Rule.IN_VAIN)
def a_suspended_jobs_node_stays_empty(s, wrong):
    s.job("x/it", "a0")
    s.evict("x/it", reason="")
    s.job("x/urgent", "a1" if wrong else "a0")


@plants(Rule.IN_VAIN)
def the_gang_was_whole(s, wrong):
    s.job("x/it", "a0 a1")
    s.evict("x/it", "EvictionByEvictionAPI", only=0 if wrong else 1)
    s.evict("x/it")


@plants(Rule.COVERED)
def another_team_takes_the_gpus(s, wrong):
    s.job("x/it", "a0 a1" if wrong else "a0 a1 b0")
    s.wait(10)
    s.evict("x/it")
    s.job("y/taker", "a0")


@plants(Rule.UNSAVED)
def neither_notice_nor_grace(s, wrong):
    s.job("x/it", "a0", notice_period="300s")
    s.wait(10)
    s.evict("x/it", grace_s=30 if wrong else 300)
    s.job("x/urgent", "a0")


@plants(Rule.STRANDED)
def a_moved_job_gets_no_node(s, wrong):
    s.job("x/it", "a0")
    s.wait(10)
    s.evict("x/it", "MovedToMakeRoom")
    s.job("x/large", "a0 a1")
    s.bind("x/it", "" if wrong else "b0")


@plants(Rule.REPEATED)
def short_jobs_keep_evicting_one(s, wrong):
    s.job("x/it", "a0 a1")
    for number in range(2 + wrong):
        s.evict("x/it")
        s.job(f"x/short{number}", "a0")
        s.wait(5)
        s.end(f"x/short{number}")
        s.bind("x/it", "a0 a1")


@plants(Rule.FAILS)
def an_eviction_uses_the_last_retry(s, wrong):
    s.job("x/it", "a0")
    s.evict("x/it", "QuotaReclaimed" if wrong else "EvictionByEvictionAPI")
    s.job("x/urgent", "a0")
    s.end("x/it", "Failed")


@plants(Rule.BELOW_BUDGET)
def both_replicas_are_evicted(s, wrong):
    s.service("x/it", "a0 b0")
    s.evict("x/it", only=1 + wrong)


@plants(Rule.NOTEBOOK_EVICTED, "x/it-0")
def a_notebook_is_preempted(s, wrong):
    s.create("x/it", 1, 1)
    s.bind("x/it", "a0")
    s.evict("x/it", "QuotaReclaimed" if wrong else "TimeLimitExceeded")


@pytest.mark.parametrize("wrong", [True, False])
@pytest.mark.parametrize(("rule", "workload", "play"), PLANTED)
def test_a_planted_violation_is_the_only_complaint(rule, workload, play, wrong):
    play(s := Script(), wrong)
    assert [each[:2] for each in s.observer.finish(s.now)] == [(rule, workload)] * wrong
    assert s.observer.gpu_hours.total() == pytest.approx(32 * s.now / 3600)


def test_every_rule_has_a_planted_violation():
    assert {each.values[0] for each in PLANTED} == set(Rule)


def test_only_the_time_within_the_quota_counts_as_a_wait_within_it():
    s = Script()
    s.job("y/own", "b0 b1")
    s.job("x/first", "a0")
    s.job("y/loan", "a1")
    s.job("x/second", pods=2)
    s.wait(60)
    s.end("x/first")
    s.wait(7)
    s.end("y/loan")
    s.bind("x/second", "a0 a1")
    s.observer.finish(s.now + 60)
    found = {key: each.within_quota_s for key, each in s.observer.histories.items()}
    assert found == {"y/own": 0, "x/first": 0, "y/loan": None, "x/second": 7 * 60}


@pytest.mark.parametrize(
    ("minutes", "found"),
    [
        ((31, 40, 50), [estimates.EARLY]),
        ((10, 20, 31), [estimates.INSIDE]),
        ((10, 20, 29), [estimates.LATE]),
        ((10, 20), [estimates.INSIDE, estimates.OPEN]),
    ],
)
def test_a_start_is_compared_with_its_first_estimate(minutes, found):
    s = Script()
    s.job("x/it")
    s.expect("x/it", *minutes)
    s.expect("x/it", 25, 30, 35)
    s.wait(30)
    s.bind("x/it", "a0")
    assert set(+s.observer.estimates.counts) == {estimates.ESTIMATED, estimates.REVISIONS, *found}


@pytest.mark.parametrize(
    ("meanwhile", "minutes", "jumps"),
    [
        (lambda s: None, 55, 0),
        (lambda s: None, 65, 1),
        (lambda s: None, 10, 1),
        (lambda s: s.job("y/equal"), 65, 1),
        (lambda s: s.end("y/high"), 10, 1),
        (lambda s: s.job("y/urgent", priority=1), 65, 0),
        (lambda s: s.node("b1", taints=[{"key": "broken"}]), 65, 0),
        (lambda s: s.expect("x/it", 5, 10, 65, reason="OverQuota"), 10, 0),
        (lambda s: s.expect("x/it"), 65, 0),
    ],
)
def test_an_estimate_jumps_if_the_remaining_wait_doubles_or_halves_without_a_new_cause(meanwhile, minutes, jumps):
    s = Script()
    s.job("y/high", "a0", priority=1)
    s.job("x/it")
    s.expect("x/it", 30, 60, 90)
    s.wait(30)
    meanwhile(s)
    s.expect("x/it", 5, minutes, 90)
    assert s.observer.estimates.counts[estimates.JUMPS] == jumps


def test_a_job_waits_from_the_taint_of_its_dead_node_until_it_runs_again():
    s = Script()
    s.job("x/it", "a0")
    s.job("y/elsewhere", "b0")
    s.wait(60)
    s.node("a0", taints=[mock_clusters.UNREACHABLE])
    s.wait(3)
    s.evict("x/it", "NodeUnreachable")
    s.wait(2)
    s.bind("x/it", "a1")
    assert s.observer.finish(s.now + 3600) == []
    assert (s.observer.recoveries_s, s.observer.histories["x/it"].wait_s) == ([300], 300)
    assert s.observer.wait_hours[causes.DEAD] == 3 / 60


def test_each_gpu_and_each_wait_has_one_cause():
    s = Script()
    s.node("b1", taints=[{"key": "node.kubernetes.io/unschedulable"}])
    s.job("y/runs", "a0 a1 b0", gpus=4)
    s.job("x/small", gpus=2)
    s.put("gangplacements", named("x/job-small") | {"status": {"reason": "BehindInQueue"}})
    s.job("x/whole-node")
    s.job("x/wide", pods=3, gpus=4)
    s.job("x/owner", pods=2)
    s.job("y/borrower", pods=2)
    s.job("y/held", hold="true")
    s.observer.finish(3600)
    assert s.observer.gpu_hours == {
        causes.WORKING: 12,
        "a node is down or drained": 8,
        "a job waits, it fits: BehindInQueue": 2,
        causes.SCATTERED: 10,
    }
    assert s.observer.wait_hours == {
        "it fits: BehindInQueue": 1,
        causes.SCATTERED: 1,
        "it fits only across racks": 1,
        "too few GPUs, within its quota": 1,
        "too few GPUs to borrow": 1,
    }
    assert (s.observer.histories["y/held"].wait_s, s.observer.histories["y/held"].held_s) == (0, 3600)
