"""A manifest is tried by the rules that its pods then get."""

from typing import Any
from unittest import mock

import aiohttp
import pytest
import yaml

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.endpoints.explain import explain_gangs, explain_whatif, history, manifest
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.endpoints.explain import questions
from tests.endpoints.explain.access_rights import Rights
from tests.endpoints.explain.jobs import job
from tests.patience import until
from tests.support import live
from tests.support.affinities import apart, labelled, running, spread
from tests.support.cluster_nodes import HOSTNAME, label, nodes
from tests.support.cluster_pods import settled
from tests.support.operator_manifests import mpi_job, pytorch_job, ray_cluster, ray_job, worker_group
from tests.support.statuses import notes
from tests.support.volumes import local_disks, storage, with_disk

type Item = dict[str, Any]
RACK = "muster.dev/rack"


def beside(pod: Item, app: str, **more: Any) -> Item:
    pod["spec"]["affinity"] = {"podAffinity": apart(pod, HOSTNAME, app, **more)["spec"]["affinity"]["podAntiAffinity"]}
    return pod


def as_job(pod: Item, count: int) -> Item:
    owner = job("train", count)
    owner["spec"]["template"] = {"metadata": {"labels": pod["metadata"]["labels"]}, "spec": pod["spec"]}
    return owner


def as_gang(*pods: Item) -> list[Item]:
    named = (live.pod(f"w-{i}", "train", len(pods))["metadata"] for i in range(len(pods)))
    return [pod | {"metadata": pod["metadata"] | own} for pod, own in zip(pods, named, strict=True)]


async def started(home: live.Cluster, **options: Any) -> questions.Asker:
    for key in (RACK, "pool"):
        await label(home, key, n0="a", n1="a", n2="b", n3="b")
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port, **options)
    return asker


async def tried(asker: questions.Asker, *items: Item) -> list[str]:
    """Return the nodes of all pods, none if they don't fit; counting one copy has to say the same."""
    body = yaml.safe_dump_all(items).encode()
    answer = await asker.ask("/explain/whatif", body)
    assert ((await asker.ask("/explain/capacity", body, replicas="1"))["starts"] == "now") == answer["fits"]
    return [member["node"] for gang in answer["gangs"] for member in gang["members"] if answer["fits"]]


async def templates(home: live.Cluster) -> dict[str, Item]:
    await local_disks(home, 2)
    runtime = {"metadata": {"name": "kata"}, "scheduling": {"nodeSelector": {"pool": "b"}}}
    await home.api.create(paths.of("node.k8s.io/v1", "runtimeclasses"), runtime)
    ranged = {"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Container", "default": {"cpu": "9999"}}]}}
    await home.api.create(paths.of("v1", "limitranges", "default"), ranged)
    for name, number in (("old-0", 0), ("old-1", 1)):
        await running(home, name, (await nodes(home))[number])
    return {
        "anti-affinity": apart(labelled("new"), "pool", "web"),
        "affinity": beside(labelled("new", "eight"), "web"),
        "affinity to nobody": beside(labelled("new"), "nobody"),
        "spread over a level": spread(labelled("web"), RACK),
        "spread over a label": spread(labelled("web"), "pool"),
        "one to a node": apart(labelled("new"), HOSTNAME, "new"),
        "one to a label": apart(labelled("new"), "pool", "new"),
        "disk": await with_disk(home, labelled("new")),
    }


@pytest.mark.parametrize(
    ("rule", "count", "fits"),
    [
        ("anti-affinity", 2, True),
        ("affinity", 3, False),
        ("affinity to nobody", 2, False),
        ("spread over a level", 2, True),
        ("spread over a label", 2, True),
        ("one to a node", 3, True),
        ("one to a label", 2, True),
        ("one to a label", 3, False),
        ("disk", 1, True),
        ("disk", 2, True),
    ],
)
async def test_pods_go_where_it_was_said(home: live.Cluster, rule: str, count: int, fits: bool) -> None:
    pod = (await templates(home))[rule]
    asker, members = await started(home), as_gang(*[pod] * count)
    assert home.scheduler and home.scheduler.loop
    cache, machine = home.scheduler.loop.cache, home.scheduler.loop.machine
    said = await tried(asker, *members)
    assert bool(said) == fits and await tried(asker, as_job(pod, count)) == said
    assert not (cache.gangs.subscriptions or cache.gangs.gang_of(("default", "w-0")) or machine.decision_count)
    await home.create(*members)
    if fits:
        assert sorted((await home.bound(*(f"w-{i}" for i in range(count)))).values()) == sorted(said)
    else:
        await home.until(lambda: notes(home, "w-0"))
        assert not machine.decision_count


async def test_roles_and_replicas_keep_apart_also_from_those_of_the_same_name(home: live.Cluster) -> None:
    asker = await started(home)
    roles = as_gang(apart(labelled("head", "four"), HOSTNAME, "worker"), labelled("worker"))
    assert len(set(await tried(asker, *roles))) == 2
    pod = apart(labelled("web"), HOSTNAME, "web")
    await home.create(pod)
    taken = (await home.bound("web"))["web"]
    owner = {"kind": "Deployment", "metadata": {"name": "more"}, "spec": {"replicas": 2, "template": pod}}
    assert len({taken, *await tried(asker, pod, owner)}) == 4


async def test_what_the_api_server_adds_counts(home: live.Cluster) -> None:
    await templates(home)
    asker, pod = await started(home), labelled("new")
    pod["spec"]["runtimeClassName"] = "kata"
    assert await tried(asker, pod) == await tried(asker, as_job(pod, 1)) == [(await nodes(home))[2]]
    del pod["spec"]["containers"][0]["resources"]
    assert await tried(asker, pod) == await tried(asker, as_job(pod, 1)) == []


async def test_what_comes_with_the_manifest_is_not_missed(home: live.Cluster) -> None:
    asker, pod = await started(home), await with_disk(home, beside(labelled("new"), "cache"), "data")
    cache = {"metadata": {"labels": {"app": "cache"}}, "spec": {"containers": [{"name": "main"}]}}
    others = [
        storage("PersistentVolumeClaim", "data", spec={}),
        {"kind": "Deployment", "metadata": {"name": "cache"}, "spec": {"template": cache}},
    ]
    assert await tried(asker, pod, *others) and await tried(asker, as_job(pod, 2), *others)
    for other in others:
        assert not await tried(asker, pod, other)


@pytest.mark.parametrize("kind", [leader_worker_sets.KIND, jobsets.KIND])
async def test_followers_join_their_leaders_in_exclusive_domains(home: live.Cluster, kind: str) -> None:
    def owner(groups: int, size: int, claim: str) -> Item:
        spec = job("", size, claim)["spec"]
        if kind == leader_worker_sets.KIND:
            version, note = "leaderworkerset.x-k8s.io/v1", leader_worker_sets.EXCLUSIVE
            spec = {"replicas": groups, "leaderWorkerTemplate": {"size": size, "workerTemplate": spec["template"]}}
        else:
            version, note = "jobset.x-k8s.io/v1alpha2", jobsets.EXCLUSIVE
            spec = {"replicatedJobs": [{"name": "w", "replicas": groups, "template": {"spec": spec}}]}
        metadata = {"name": "x", "annotations": {note: RACK}}
        return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}

    asker, every = await started(home), await nodes(home)
    for claim in ("one", "eight"):
        racks = [every.index(node) // 2 for node in await tried(asker, owner(2, 2, claim))]
        assert racks == ([0, 0, 1, 1] if kind == leader_worker_sets.KIND else [0, 1, 0, 1])
    assert not await tried(asker, owner(3, 2, "one")) and not await tried(asker, owner(1, 3, "eight"))


async def test_a_gang_that_it_keeps_off_would_have_to_go(home: live.Cluster) -> None:
    await label(home, "site", n0="a", n1="a", n2="a", n3="a")
    asker = await started(home)
    await home.create(labelled("web"))
    await home.bound("web")
    body = yaml.safe_dump(apart(labelled("new"), "site", "web")).encode()
    [wish] = (await asker.ask("/explain/whatif", body))["gangs"]
    assert [victim["gang"] for victim in wish["needsToGo"]["gangs"]] == ["default/pod-web"]


@pytest.mark.parametrize("where", [{"namespaces": ["amber"]}, {"namespaceSelector": {}}])
async def test_a_selector_finds_no_pod_that_the_caller_may_not_read(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, where: Item
) -> None:
    monkeypatch.setattr(home.api, "create", Rights(home).answer)
    await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": "amber"}})
    spec = {"containers": [{"name": "main", "image": "test"}], "nodeName": (await nodes(home))[3]}
    await home.create(labelled("secret") | {"spec": spec}, space="amber")
    asker = await started(home, protect="explain")

    async def answer(token: str, app: str) -> Any:
        body, headers = yaml.safe_dump(beside(labelled("new"), app, **where)), {"Authorization": f"Bearer {token}"}
        async with aiohttp.request("POST", f"{asker.server}/explain/whatif", data=body, headers=headers) as said:
            return (await said.json())["gangs"][0]

    assert await answer("default", "secret") == await answer("default", "nobody")
    assert (await answer("default+amber", "secret"))["members"][0]["node"] == spec["nodeName"]


async def test_the_console_knows_the_rules_that_keep_a_gang_waiting(home: live.Cluster) -> None:
    asker = await started(home)
    await home.create(*as_gang(*[apart(labelled("new"), "pool", "new")] * 3))

    async def text() -> str:
        said: str = (await asker.ask("/explain/room/default/gang/train"))["text"]
        return "" if "not known yet" in said else said

    assert "more nodes, or different ones" in await home.until(text)


@pytest.mark.parametrize(("count", "victims"), [(2, 2), (3, 0)])
async def test_the_gangs_that_would_have_to_go_suffice_by_its_rules(
    home: live.Cluster, count: int, victims: int
) -> None:
    asker, pod = await started(home, preempt="offer"), apart(labelled("new"), "pool", "new")
    await home.create(*map(live.pod, "abcd"))
    await home.bound(*"abcd")
    pod["spec"]["priority"] = 100
    members = as_gang(*[pod] * count)
    [wish] = (await asker.ask("/explain/whatif", yaml.safe_dump_all(members).encode()))["gangs"]
    await home.create(*members)
    assert home.scheduler and home.scheduler.loop
    loop = home.scheduler.loop
    await until(lambda: loop.machine.is_tracking_gang("default/gang-train"))
    offer = loop.machine.propose_evictions_to_start_gang("default/gang-train", loop.clock())
    named = wish["needsToGo"]["gangs"] if wish["needsToGo"] else ()
    assert (len(named), len(offer.evicted_gangs if offer else ())) == (victims, victims)


async def test_a_trial_keeps_the_quotas_of_its_moment(home: live.Cluster) -> None:
    quotas, tenants = home.folder / "quotas.yaml", "[{name: default, nominal: 3, borrow: 0}]"
    quotas.write_text(f"apiVersion: {names.API_VERSION}\nkind: Quotas\nspec: {{tenants: {tenants}}}\n")
    await started(home, quotas=str(quotas))
    assert home.scheduler and home.scheduler.loop
    body = yaml.safe_dump_all(live.pod(f"w-{i}", "train", 4, "one", min_member="1") for i in range(4))
    explainer = explain_gangs.Explain(home.scheduler.loop, "test", history.History(), mock.Mock())
    trial = explain_whatif.trial(explainer, manifest.parse(body.encode(), "default"), 0)
    await home.create(live.pod("later", claim="one"))
    await home.bound("later")
    trial.search()
    assert [gang.size for gang in trial.allowed] == [3]


async def test_the_first_question_about_a_new_topology_key_is_answered_rightly(home: live.Cluster) -> None:
    asker = await started(home)
    hosts = await nodes(home)
    db = labelled("db")
    db["spec"] = {"nodeName": hosts[0], "containers": db["spec"]["containers"]}
    await home.create(db)
    await settled(home)
    [node] = await tried(asker, as_job(apart(labelled("train"), "pool", "db"), 1))
    assert node in hosts[2:]


async def test_the_kinds_of_kubeflow_and_kuberay_count_as_their_operators_do(home: live.Cluster) -> None:
    await home.api.patch(paths.of("v1", "namespaces", "", "default"), {"metadata": {"labels": {names.MANAGED: "true"}}})
    asker = await started(home, extended_resources="nvidia.com/gpu=gpu.muster.dev")
    scaling = ray_cluster("g", worker_group("a", 3, minReplicas=1, numOfHosts=2), enableInTreeAutoscaling=True)
    service = ray_job("g") | {"kind": "RayService", "spec": {"rayClusterConfig": scaling["spec"]}}
    for item, pods in (
        (mpi_job("g", 4), 4),
        (mpi_job("g", 4, 8), 0),
        (pytorch_job("g", 2), 3),
        (pytorch_job("g", 4), 0),
        (ray_job("g", worker_group("a", 1), worker_group("b", 0, minReplicas=2)), 3),
        (ray_cluster("g", worker_group("a", 3, numOfHosts=2)), 0),
        (service, 4),
        (ray_job("g", worker_group("a", 2)) | {"metadata": {"generateName": "g-"}}, 2),
    ):
        answer = await asker.ask("/explain/whatif", yaml.safe_dump(item).encode())
        assert sum(len(gang["members"]) for gang in answer["gangs"] if answer["fits"]) == pods, answer
