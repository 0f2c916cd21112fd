"""Any node label works as a required or exclusive domain. The pools here cut across the zones."""

import pytest

from scheduler.core.model import levels, names
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobsets
from tests.scenarios.differential import job_controllers, sites
from tests.scenarios.preemption import pod_owners
from tests.support import mock_clusters, scenarios
from tests.support.operator_manifests import template

POOL = "example.com/pool"


async def label(site, values):
    pools = dict(zip(scenarios.nodes(site.cluster), values, strict=True))
    for node, pool in pools.items():
        site.cluster.patch("nodes", node, {"metadata": {"labels": {POOL: pool} if pool != "-" else {}}})
    await site.wait(1)
    return pools


def pair(site, name, key=names.REQUIRED_LEVEL, **spec):
    owner = pod_owners.Owner(site)
    for index in range(2):
        notes = {names.GANG_NAME: name, names.GANG_SIZE: "2", key: POOL}
        owner.add(f"{name}{index}", template(8, **spec), {}, **notes)
    return owner


@pytest.mark.parametrize("key", [names.REQUIRED_LEVEL, well_known.KUEUE_REQUIRED])
def test_a_gang_runs_on_one_value_or_waits_for_one(key):
    async def play(site):
        pools = await label(site, "--xyzx")
        first = pair(site, "first", key)
        await site.wait(3)
        second = pair(site, "second", key)
        await site.wait(3)
        await site.cluster.restart()
        await site.wait(10)
        assert [pools[node] for node in first.nodes().values()] == ["x", "x"] and not second.nodes()
        assert f"same value of {POOL}" in scenarios.message(site.cluster, "gang-second")
        first.end()
        await site.wait(40)
        assert [pools[node] for node in second.nodes().values()] == ["x", "x"]
        assert not site.events("GangRejected")

    sites.run(play, "aaabbb")


def test_a_label_that_no_node_has_is_refused_until_the_nodes_get_it():
    async def play(site):
        gang = pair(site, "early")
        await site.wait(10)
        assert "NoSuchLevel" in site.events("GangRejected")[0]
        pools = await label(site, "xyx")
        await site.wait(10)
        assert [pools[node] for node in gang.nodes().values()] == ["x", "x"]

    sites.run(play, "aab")


def test_a_preemption_uses_the_free_node_of_a_pool():
    async def play(site):
        pools, low = await label(site, "xxyyyz"), pod_owners.Owner(site)
        for node in list(pools)[:4]:
            low.add(f"on-{node}", template(8, nodeSelector={levels.HOSTNAME: node}), {})
        await site.wait(5)
        high = pair(site, "high", priority=1000)
        await site.wait(40)
        assert [pools[node] for node in high.nodes().values()] == ["y", "y"] and len(low.lost) == 1

    sites.run(play, "aaabbb")


@pytest.mark.parametrize("restarts", [False, True])
def test_each_job_of_an_exclusive_jobset_gets_a_pool_that_holds_it(restarts):
    async def play(site):
        pools, owner, each = await label(site, "wxyzxy"), pod_owners.Owner(site), pod_owners.job_spec(2, 8)
        spec = {"replicatedJobs": [{"name": "w", "replicas": 2, "template": {"spec": each}}]}
        item = {"metadata": {"name": "set", "annotations": {jobsets.EXCLUSIVE: POOL}}, "spec": spec}
        made = await pod_owners.custom(site, jobsets.API, jobsets.KIND, item)

        def add(index):
            for job in "01":
                labels = {
                    jobsets.NAME: "set",
                    jobsets.REPLICATED_JOB: "w",
                    jobsets.JOB_INDEX: job,
                    jobsets.ATTEMPT: "0",
                }
                owner.add(f"j{job}p{index}", each["template"], labels | {job_controllers.INDEX: index}, made)

        add("0")
        await site.wait(5)
        if restarts:
            await site.cluster.restart()
            await site.wait(2)
        others = pod_owners.Owner(site)
        for index in range(4):
            others.add(f"other{index}", template(8), {})
        await site.wait(5)
        add("1")
        await site.wait(10)
        found = {key: pools[node] for key, node in owner.nodes().items()}
        assert sorted(found[f"j{job}p0"] + found[f"j{job}p1"] for job in "01") == ["xx", "yy"]
        assert sorted(pools[node] for node in others.nodes().values()) == ["w", "z"]
        for key in ("j0p0", "j1p0"):
            site.cluster.delete("pods", site.cluster.pods(key)[0]["metadata"]["name"])
        await site.wait(40)
        assert {key: pools[node] for key, node in owner.nodes().items()} == found

    sites.run(play, "aaabbb")


def exclusive_affinity(job, key):
    """Return the terms that JobSet's webhook gives the leader pod of a Job."""

    def term(*expressions):
        selector = {"matchExpressions": [{"key": jobsets.JOB_KEY} | each for each in expressions]}
        return {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": key, "labelSelector": selector}]}

    return {
        "podAffinity": term({"operator": "In", "values": [job]}),
        "podAntiAffinity": term({"operator": "Exists"}, {"operator": "NotIn", "values": [job]}),
    }


@pytest.mark.parametrize("key", [POOL, "topology.kubernetes.io/zone"])
def test_a_leader_that_loses_its_domain_avoids_that_of_another_replicated_job(key):
    async def play(site):
        await label(site, "xyz")
        owner, each = pod_owners.Owner(site), pod_owners.job_spec(2, 2)
        spec = {"replicatedJobs": [{"name": job, "replicas": 1, "template": {"spec": each}} for job in "vw"]}
        item = {"metadata": {"name": "set", "annotations": {jobsets.EXCLUSIVE: key}}, "spec": spec}
        made = await pod_owners.custom(site, jobsets.API, jobsets.KIND, item)
        for job in "vw":
            labels = dict.fromkeys((jobsets.JOB_INDEX, jobsets.ATTEMPT, job_controllers.INDEX), "0")
            labels |= {jobsets.NAME: "set", jobsets.REPLICATED_JOB: job, jobsets.JOB_KEY: job}
            owner.add(job, template(2, restartPolicy="Never", affinity=exclusive_affinity(job, key)), labels, made)
        await site.wait(5)
        before = owner.nodes()
        site.cluster.taint(before["v"], mock_clusters.CORDONED, True)
        site.cluster.delete("pods", "v-0", 0)
        await site.wait(10)
        return before, owner.nodes()

    before, after = sites.run(play, "abc")
    assert after["w"] == before["w"] and len({*before.values(), *after.values()}) == 3
