"""The explain questions over HTTP, asked of a whole scheduler; every answer is valid by the served document."""

import asyncio
import datetime
import io
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import jsonschema
import pytest
import yaml

from scheduler.common.apiserver import paths, timestamps
from scheduler.controller.lifecycle import gang_registry, patience
from scheduler.endpoints.explain import explain_gangs, history
from scheduler.inputs.objects.pods import Owner, read
from scheduler.inputs.workloads import observed_gangs
from scheduler.inputs.workloads.operators import jobsets
from scheduler.kubectl import tables, views
from scheduler.programs.service import app, config
from tests.endpoints.explain import questions
from tests.endpoints.explain.jobs import job
from tests.support import live

XID = {"key": "gpu.muster.dev/xid", "effect": "NoSchedule"}


async def gang(home: live.Cluster, name: str, size: int, **settings: Any) -> None:
    await home.create(*(live.pod(f"{name}-{i}", name, size, **settings) for i in range(size)))


async def waiting(home: live.Cluster, asker: questions.Asker, name: str) -> dict[str, Any]:
    async def ask() -> dict[str, Any] | None:
        listed = await asker.ask("/explain/gangs", state="Waiting")
        return next((gang for gang in listed["gangs"] if gang["name"] == name), None)

    line: dict[str, Any] = await home.until(ask)
    return line


async def test_a_running_gang_is_reported_with_its_devices_by_rank(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "train", 2)
    nodes = await home.bound("train-0", "train-1")
    claims = await home.claims()

    async def ask() -> dict[str, Any] | None:
        explained = await asker.ask("/explain/gangs/default/gang/train")
        return explained if explained["history"][-1]["what"] == "Released" else None

    explained = await home.until(ask)
    assert explained["gang"]["state"] == "Running" and explained["gang"]["since"]
    assert [member["rank"] for member in explained["members"]] == [0, 1]
    for member in explained["members"]:
        assert member["node"] == nodes[member["pod"]]
        assert [f"{row['pool']}/{row['device']}" for row in member["devices"]] == claims[member["pod"]]
    assert explained["compared"][0]["domain"] == explained["gang"]["domain"] and explained["compared"][0]["terms"]
    assert explained["refusal"] is None
    assert [entry["what"] for entry in explained["history"]] == ["Start", "Released"]
    assert explained["by"]["leads"] and explained["by"]["identity"] == "test"


async def test_the_domain_that_came_second_is_reported(tmp_path: Path) -> None:
    asker = questions.Asker(questions.free_port())
    async with live.cluster(tmp_path, "hgx-h100=16") as home:
        await home.start(port=asker.port)
        await gang(home, "train", 2)
        await home.bound("train-0", "train-1")
        chosen, second = (await asker.ask("/explain/gangs/default/gang/train"))["compared"]
    assert chosen["level"] == second["level"] == "rack" and chosen["domain"] != second["domain"] and second["terms"]


@pytest.mark.usefixtures("asker")
async def test_a_new_leader_knows_since_when_gangs_wait_and_run(home: live.Cluster) -> None:
    """Its own time with them began an hour later than their pods."""
    await gang(home, "train", 2)
    await home.bound("train-0", "train-1")
    started = "2026-01-02T03:04:05Z"
    await home.api.patch("/api/v1/namespaces/default/pods/train-1/status", {"status": {"startTime": started}})
    await gang(home, "next", 3)
    assert home.scheduler and home.scheduler.loop
    asked = explain_gangs.Explain(
        home.scheduler.loop,
        "test",
        history.History(),
        lambda _: explain_gangs.NodeVerdicts((), {}),
        lambda: history.utc() + datetime.timedelta(hours=1),
    )
    pods = await home.pods()
    created = max(pods[f"next-{i}"]["metadata"]["creationTimestamp"] for i in range(3))

    async def ask() -> bool:
        lines = {line.owner: line.since for line in asked.gangs("default", "", 10).gangs}
        return lines == {"train": started, "next": created}

    await home.until(ask)


async def test_a_gang_that_waits_is_told_what_is_missing_and_where(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "first", 3)
    await home.bound("first-0", "first-1", "first-2")
    await gang(home, "second", 2)
    line = await waiting(home, asker, "gang-second")
    assert line["nodes"] == 0 and line["pods"] == line["wanted"] == 2 and "lacks" in line["why"]
    explained = await asker.ask("/explain/gangs/default/Annotated/gang-second")
    assert explained["refusal"]["reason"] == "InsufficientGPUs" and not explained["refusal"]["permanent"]
    assert explained["refusal"]["missing"] == 8 and explained["refusal"]["nearest"]
    assert any("has capacity for 1 of 2 pods" in candidate["why"] for candidate in explained["passedOver"])
    assert explained["history"][0]["what"] == "Wait"


async def test_nodes_that_are_kept_for_a_gang_are_named_with_who_uses_them(
    home: live.Cluster, asker: questions.Asker
) -> None:
    await home.stop()
    await home.start(port=asker.port)
    await gang(home, "first", 3)
    await home.bound("first-0", "first-1", "first-2")
    await gang(home, "second", 4, expected_seconds="0.001")
    await waiting(home, asker, "gang-second")
    loop = home.scheduler.loop  # type: ignore[union-attr]
    [second] = loop.machine.queue.waiting.values()
    await asyncio.sleep(second.deadline - loop.clock())  # Until then, a small gang may take the free node.
    await gang(home, "small", 1)
    assert "nodes are reserved for" in (await waiting(home, asker, "gang-small"))["why"]
    kept = (await asker.ask("/explain/gangs/default/gang/second"))["kept"]
    assert sorted(node["usedBy"] for node in kept) == [[], *[["default/gang-first"]] * 3]
    assert all(node["freeAt"] for node in kept)
    begun = loop.clock
    loop.clock = lambda: begun() + 36_000  # nothing happens meanwhile, and "first" runs on
    kept = (await asker.ask("/explain/gangs/default/gang/second"))["kept"]
    assert min(timestamps.seconds(node["freeAt"]) for node in kept) > time.time() - 60


async def test_the_list_is_bounded_and_counts_what_it_leaves_out(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "one", 1)
    await gang(home, "two", 1)
    await home.bound("one-0", "two-0")
    listed = await asker.ask("/explain/gangs", limit="1")
    assert listed["total"] == 2 and len(listed["gangs"]) == 1
    assert (await asker.ask("/explain/gangs", namespace="elsewhere"))["gangs"] == []


async def test_a_pod_is_told_by_its_gang_or_by_the_extender(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "train", 3)
    nodes = await home.bound("train-0", "train-1", "train-2")
    explained = await asker.ask("/explain/pods/default/train-1")
    assert explained["gang"]["name"] == "gang-train"
    assert explained["member"]["node"] == nodes["train-1"] == explained["node"]
    await gang(home, "big", 2)
    await waiting(home, asker, "gang-big")
    explained = await asker.ask("/explain/pods/default/big-0")
    assert explained["node"] == "" and explained["nodes"] == 4 and explained["feasible"] == 1
    [refused] = explained["refused"]
    assert refused["nodes"] == 3 and set(refused["examples"]) == set(nodes.values())
    assert explained["best"] and explained["best"][0] not in nodes.values()


async def test_a_pod_is_not_sent_to_nodes_that_it_rules_out(home: live.Cluster, asker: questions.Asker) -> None:
    pod = live.pod("picky")
    pod["spec"]["nodeSelector"] = {"pool": "none"}
    await home.create(pod)

    async def is_rejected() -> bool:
        return bool((await asker.ask("/explain/gangs", state="Rejected"))["gangs"])

    await home.until(is_rejected)
    explained = await asker.ask("/explain/pods/default/picky")
    assert (explained["nodes"], explained["feasible"], explained["best"]) == (4, 0, [])
    assert [each["reason"] for each in explained["refused"]] == [explain_gangs.RULED_OUT]


async def test_a_pod_that_ends_is_not_reported_to_wait(home: live.Cluster, asker: questions.Asker) -> None:
    await home.create(live.pod("bare"))
    await home.bound("bare")
    await home.api.delete("/api/v1/namespaces/default/pods/bare", grace_s=900)

    async def ask() -> list[str]:
        return [gang["why"] for gang in (await asker.ask("/explain/gangs", state="Incomplete"))["gangs"]]

    assert await home.until(ask) == ["the pod is being deleted, and holds its devices until it has terminated"]


async def test_a_gang_whose_pods_are_all_lost_does_not_run(
    home: live.Cluster, asker: questions.Asker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.2)
    await gang(home, "train", 2)
    await home.bound("train-0", "train-1")
    await home.api.delete("/api/v1/namespaces/default/pods/train-1", grace_s=900)
    await home.api.delete("/api/v1/namespaces/default/pods/train-0", grace_s=0)
    await home.create(live.pod("train-2", "train", 2))

    async def ask() -> str:
        placement = await home.placement("gang-train") or {}
        [line] = (await asker.ask("/explain/gangs"))["gangs"]
        return str(line["state"]) if placement.get("status", {}).get("phase") == "Waiting" else ""

    assert await home.until(ask) == "Incomplete"


async def test_topology_and_top_count_every_gpu_once(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "train", 2)
    nodes = await home.bound("train-0", "train-1")
    tree = await asker.ask("/explain/topology")
    root, by_name = tree["domains"][0], {domain["name"]: domain for domain in tree["domains"]}
    assert (root["gpus"], root["free"], root["used"], root["nodes"]) == (32, 16, 16, 4) and not tree["cut"]
    assert all(by_name[node]["free"] == 0 and by_name[node]["parent"] for node in nodes.values())
    part = await asker.ask("/explain/topology", under=by_name[nodes["train-0"]]["parent"], depth="1")
    assert len(part["domains"]) == 1 and part["cut"]
    top = await asker.ask("/explain/top", limit="3")
    use = top["devices"]
    assert use["gpus"] == 32 and use["whole"] == 16 and use["others"] == 0
    assert sum(use[name] for name in ("free", "whole", "shared", "partitioned", "failed", "closed")) == use["gpus"]
    assert top["totalNodes"] == 4 and [node["gangs"] for node in top["nodes"]] == [["default/gang-train"]] * 2 + [[]]
    assert top["tenants"] == [{"tenant": "default", "gpuMilli": 16000, "running": 1, "waiting": 0}]


async def test_a_tainted_gpu_has_failed_also_while_a_pod_uses_it(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "train", 1)
    node = (await home.bound("train-0"))["train-0"]
    other = next(domain["name"] for domain in (await asker.ask("/explain/topology"))["domains"] if domain["free"] == 8)
    for number, pool in enumerate((node, other)):
        selector = {"driver": "gpu.muster.dev", "pool": pool, "device": f"gpu-{number}"}
        rule = {"metadata": {"name": f"xid-{number}"}, "spec": {"deviceSelector": selector, "taint": XID}}
        await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)

    async def is_counted() -> bool:
        root = (await asker.ask("/explain/topology"))["domains"][0]
        return (root["failed"], root["used"], root["free"]) == (2, 7, 23)

    await home.until(is_counted)
    devices = (await asker.ask("/explain/top"))["devices"]
    assert (devices["failed"], devices["whole"], devices["others"]) == (2, 7, 0)
    metrics = (await asker.raw("/metrics"))[2].decode().splitlines()
    states = {
        line.split('state="')[1].split('"')[0]: float(line.split()[-1]) for line in metrics if "muster_gpus{" in line
    }
    assert (states["failed"], states["used"], states["free"]) == (2, 7, 23)


async def test_gpus_of_a_device_plugin_are_held_and_have_not_failed(home: live.Cluster, asker: questions.Asker) -> None:
    node = next(domain["name"] for domain in (await asker.ask("/explain/topology"))["domains"] if domain["free"] == 8)
    offer = {"nvidia.com/gpu": "8"}
    await home.api.patch(f"/api/v1/nodes/{node}/status", {"status": {"capacity": offer, "allocatable": offer}})
    selector = {"driver": "gpu.muster.dev", "pool": node, "device": "gpu-0"}
    rule = {"metadata": {"name": "xid"}, "spec": {"deviceSelector": selector, "taint": XID}}
    await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)

    async def is_counted() -> bool:
        root = (await asker.ask("/explain/topology"))["domains"][0]
        return (root["failed"], root["heldByPlugin"], root["used"], root["free"]) == (1, 7, 0, 24)

    await home.until(is_counted)
    devices = (await asker.ask("/explain/top"))["devices"]
    assert {name: count for name, count in devices.items() if count} == {
        "gpus": 32,
        "free": 24,
        "failed": 1,
        "heldByPlugin": 7,
    }
    gpus = (await asker.ask(f"/explain/nodes/{node}"))["devices"]
    assert [(gpu["failed"], gpu["held"]) for gpu in gpus] == [(True, ""), *[(False, "held by the device plugin")] * 7]
    drawn = await asker.ask("/explain/map")
    assert drawn["nodes"][drawn["names"].index(node)][2:] == [1, [0, *[-4] * 7]]
    metrics = (await asker.raw("/metrics"))[2].decode()
    assert 'state="failed"} 1.0' in metrics and 'state="held_by_plugin"} 7.0' in metrics


def test_a_follower_is_told_of_its_own_stage() -> None:
    """The plan of the leaders does not say why it waits."""
    leaders = jobsets.JobSet().gang_identity_of_owner("default", "train")
    stage = replace(leaders, name=f"{leaders.name}.workers.0")
    pod = read({"metadata": {"name": "follower", "namespace": "default", "uid": "1"}})
    registry = gang_registry.GangRegistry(lambda _: None)
    for identity, members in (leaders, ()), (stage, (observed_gangs.Member(0, "workers", 0, pod),)):
        registry.track(observed_gangs.ObservedGang(identity, Owner(), None, members))
    loop: Any = SimpleNamespace(
        cache=SimpleNamespace(gangs=SimpleNamespace(gang_of=lambda _: leaders), plans=SimpleNamespace(holders={})),
        core=SimpleNamespace(registry=registry),
        tracked=registry.gangs,
    )
    explainer = explain_gangs.Explain(loop, "test", history.History(), lambda _: explain_gangs.NodeVerdicts((), {}))
    assert explainer._gang_of(pod) is registry.gangs[stage.key]


async def test_copies_of_a_manifest_are_counted(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "first", 2, expected_seconds="7200")
    await home.bound("first-0", "first-1")
    body = yaml.safe_dump(job("more", 1, claim="four")).encode()
    whole = await asker.ask("/explain/capacity", body, replicas="9")
    [counted] = whole["gangs"]
    assert (whole["starts"], counted["starts"], counted["atOnce"]) == ("never", "never", 8)
    [counted] = (await asker.ask("/explain/capacity", body, replicas="8"))["gangs"]
    assert (counted["now"], counted["starts"], counted["after"]) == (4, "later", ["default/gang-first"])
    expected_at = counted["expectedAt"]
    assert expected_at and counted["refusal"]["reason"] == "InsufficientGPUs"
    [counted] = (await asker.ask("/explain/capacity", body, replicas="4"))["gangs"]
    assert (counted["now"], counted["starts"], counted["refusal"]) == (4, "now", None)
    loop = home.scheduler.loop  # type: ignore[union-attr]
    begun = loop.clock
    loop.clock = lambda: begun() + 600  # nothing happens meanwhile
    [later] = (await asker.ask("/explain/capacity", body, replicas="8"))["gangs"]
    assert timestamps.seconds(expected_at) - timestamps.seconds(later["expectedAt"]) == pytest.approx(600, abs=60)


async def test_what_if_names_the_devices_that_the_gang_then_gets(home: live.Cluster, asker: questions.Asker) -> None:
    members = [live.pod(f"w-{i}", "train", 2, claim="four") for i in range(2)]
    forecast = await asker.ask("/explain/whatif", yaml.safe_dump_all(members).encode())
    [wish] = forecast["gangs"]
    assert forecast["fits"] and wish["fits"] and wish["gpus"] == 8 and wish["refusal"] is None
    await home.create(*members)
    nodes = await home.bound("w-0", "w-1")
    claims = await home.claims()
    for member in wish["members"]:
        assert member["node"] == nodes[member["pod"]]
        assert [f"{row['pool']}/{row['device']}" for row in member["devices"]] == claims[member["pod"]]


async def test_what_if_reports_who_would_have_to_go_and_changes_nothing(
    home: live.Cluster, asker: questions.Asker
) -> None:
    await gang(home, "first", 3)
    await home.bound("first-0", "first-1", "first-2")
    assert home.scheduler and home.scheduler.loop
    core = home.scheduler.loop.machine
    before = core.snapshot.version, core.decision_count, core.snapshot.free_mask.tobytes(), len(core.queue.waiting)
    body = yaml.safe_dump(job("big", 4)).encode()
    forecast = await asker.ask("/explain/whatif", body)
    [wish] = forecast["gangs"]
    assert not forecast["fits"] and wish["refusal"]["missing"] == 24 and wish["members"] == []
    assert [gang["gang"] for gang in wish["needsToGo"]["gangs"]] == ["default/gang-first"]
    assert not wish["needsToGo"]["allowed"]
    huge = await asker.ask("/explain/whatif", yaml.safe_dump(job("huge", 5)).encode())
    assert huge["gangs"][0]["refusal"]["permanent"] and huge["gangs"][0]["needsToGo"] is None
    after = core.snapshot.version, core.decision_count, core.snapshot.free_mask.tobytes(), len(core.queue.waiting)
    assert after == before
    core.check_invariants()


async def test_what_if_reports_whether_a_gang_may_take_its_capacity(home: live.Cluster) -> None:
    """It has to be more important, and its class has to let it preempt; a priority may be negative, as in Kubernetes."""
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port)
    least = live.pod("least")
    least["spec"]["priority"] = -10
    await home.create(least, *(live.pod(f"rest-{i}") for i in range(3)))
    await home.bound("least", "rest-0", "rest-1", "rest-2")
    body = job("big", 1)

    async def allowed(priority: str) -> bool:
        [wish] = (await asker.ask("/explain/whatif", yaml.safe_dump(body).encode(), priority=priority))["gangs"]
        return bool(wish["needsToGo"]["allowed"])

    assert (await allowed("-5"), await allowed("-20")) == (True, False)
    body["spec"]["template"]["spec"]["preemptionPolicy"] = "Never"
    assert not await allowed("5")


async def test_what_if_places_the_gangs_of_a_manifest_beside_each_other(
    home: live.Cluster, asker: questions.Asker
) -> None:
    template = live.template("mine", 8)
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"}}
    listed = {
        "apiVersion": "v1",
        "kind": "List",
        "items": [template, service, job("a", 3, "mine"), job("b", 2, "mine")],
    }
    forecast = await asker.ask("/explain/whatif", yaml.safe_dump(listed).encode())
    assert [gang["fits"] for gang in forecast["gangs"]] == [True, False] and not forecast["fits"]
    assert forecast["ignored"] == ["Service front"]
    assert forecast["gangs"][1]["refusal"]["missing"] == 8


@pytest.mark.regression
async def test_what_if_says_that_a_job_requests_no_known_device(home: live.Cluster, asker: questions.Asker) -> None:
    typo = job("res", 1)
    container = {"name": "main", "image": "test", "resources": {"limits": {"nvidia.com/gpus": "1"}}}
    typo["spec"]["template"]["spec"] = {"containers": [container]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"}}
    forecast = await asker.ask("/explain/whatif", yaml.safe_dump_all([typo, service]).encode())
    views.whatif(tables.Paper(out := io.StringIO(), rich=False), forecast)
    of_job, of_service = out.getvalue().splitlines()
    assert of_job.startswith("Job default/res requests no devices that Muster knows.")
    assert of_service.endswith("objects of these kinds: Service front.")


@pytest.mark.regression
async def test_what_if_names_the_cordon_of_the_node_that_a_job_selects(
    home: live.Cluster, asker: questions.Asker
) -> None:
    node = min(home.scheduler.loop.compiled.topology.row)
    await home.api.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}})
    pinned = job("pin", 1)
    pinned["spec"]["template"]["spec"]["nodeSelector"] = {"kubernetes.io/hostname": node}

    async def refusal() -> str:
        status, _, body = await asker.raw("/explain/whatif", yaml.safe_dump(pinned).encode())
        gangs = yaml.safe_load(body)["gangs"] if status == 200 else []  # The scheduler first indexes the label.
        return "".join(gang["text"] for gang in gangs if not gang["fits"])

    assert (await home.until(refusal)).endswith(f"; node {node} is cordoned")


async def test_whatever_makes_pods_is_read_as_the_pods_that_it_makes(
    home: live.Cluster, asker: questions.Asker
) -> None:
    """A chart has frontends beside the model server, and they don't keep it from being tried."""
    model, web = live.pod("", gated=False)["spec"], {"containers": [{"name": "web", "image": "nginx"}]}

    def owner(kind: str, name: str, pod: dict[str, Any], **spec: Any) -> dict[str, Any]:
        metadata, template = {"name": name}, {"metadata": {"labels": {"app": name}}, "spec": pod}
        return {"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": {**spec, "template": template}}

    nightly = {
        "kind": "CronJob",
        "metadata": {"name": "nightly"},
        "spec": {"jobTemplate": {"spec": job("", 2)["spec"]}},
    }
    objects = [owner("Deployment", "llama", model, replicas=2), owner("StatefulSet", "web", web, replicas=300), nightly]
    forecast = await asker.ask("/explain/whatif", yaml.safe_dump_all(objects).encode())
    assert {gang["name"] for gang in forecast["gangs"]} == {"pod-llama-0", "pod-llama-1", "job-nightly"}
    assert forecast["fits"] and all(gang["gpus"] for gang in forecast["gangs"])
    assert forecast["ignored"] == ["StatefulSet web"]


async def test_sandboxes_are_tried_as_many_as_their_warm_pools_want(home: live.Cluster, asker: questions.Asker) -> None:
    def made(kind: str, name: str, **spec: Any) -> dict[str, Any]:
        version = "agents.x-k8s.io/v1beta1" if kind == "Sandbox" else "extensions.agents.x-k8s.io/v1beta1"
        return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}

    template, coder = {"spec": live.pod("", gated=False)["spec"]}, {"name": "coder"}
    pools = [made("SandboxWarmPool", name, replicas=1, sandboxTemplateRef=coder) for name in ("a", "b")]
    alone = made("Sandbox", "alone", podTemplate=template)
    body = yaml.safe_dump_all([made("SandboxTemplate", "coder", podTemplate=template), *pools, alone])
    forecast = await asker.ask("/explain/whatif", body.encode())
    assert {gang["name"] for gang in forecast["gangs"]} == {"pod-coder-0", "pod-coder-1", "pod-alone-0"}
    assert forecast["fits"]


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (b"", "has 0 objects"),
        (b"a: [", "neither YAML nor JSON"),
        (b"- 1\n- 2", "not an object"),
        (b"\xff\xfe\xff", "not UTF-8 or UTF-16"),
        (b"kind: Pod\nmetadata: {name: x}\nspec: text", "kubectl apply --dry-run"),
        (b"kind: Service\nmetadata: {name: x}", "has no workload; ignored: Service x"),
        (yaml.safe_dump({"kind": "Deployment", "metadata": {"name": "web"}}).encode(), "Deployment web: is not valid"),
        (yaml.safe_dump(job("lost", 2, "nowhere")).encode(), "ResourceClaimTemplate nowhere"),
        (yaml.safe_dump(job("many", 1_000_000)).encode(), "write a whole number from 0 to 100000"),
        (yaml.safe_dump(live.pod("w-0", "train", 4)).encode(), "lacks 3 of 4 pods"),
        (
            yaml.safe_dump(job("slip", 2)).replace("parallelism", "paralelism").encode(),
            "Job slip, field spec.paralelism: is not a known field; did you mean parallelism?",
        ),
        (
            yaml.safe_dump(job("slip", 2)).replace("resourceClaims", "resourceclaims").encode(),
            "field spec.template.spec.resourceclaims: is not a known field; did you mean resourceClaims?",
        ),
        (
            yaml.safe_dump(live.template("slip", 8)).replace("count", "coutn").encode(),
            "field spec.spec.devices.requests[0].exactly.coutn: is not a known field; did you mean count?",
        ),
        (
            yaml.safe_dump(live.pod("slip", "train", 1, requierd_level="rack")).encode(),
            "Pod slip, field metadata.annotations[muster.dev/requierd-level]: is not read by Muster; did you mean",
        ),
        (
            b"a: &a [x,x,x,x,x,x,x,x]\n"
            + b"".join(b"%c: &%c [%s]\n" % (98 + i, 98 + i, b",".join([b"*%c" % (97 + i)] * 8)) for i in range(8))
            + b"kind: Pod\n",
            "more than 200000 values",
        ),
        (b"[" * 100_000, "nesting depth"),
    ],
)
async def test_bad_manifests_are_refused_with_a_sentence(
    home: live.Cluster, asker: questions.Asker, body: bytes, words: str
) -> None:
    problem = await asker.ask("/explain/whatif", body, 400)
    assert words in problem["detail"] and problem["title"] == "Bad Request"


@pytest.mark.regression
async def test_a_new_field_that_is_named_after_an_old_one_is_ignored_and_reported(
    home: live.Cluster, asker: questions.Asker
) -> None:
    manifest = job("newer", 1)
    manifest["spec"]["template"]["spec"]["restartPolicyMode"] = "Later"
    forecast = await asker.ask("/explain/whatif", yaml.safe_dump(manifest).encode())
    assert forecast["fits"] and forecast["ignored"] == ["Job newer, field spec.template.spec.restartPolicyMode"]


async def test_what_is_not_there_or_asked_wrongly_is_told_so(home: live.Cluster, asker: questions.Asker) -> None:
    await gang(home, "train", 1)
    await home.bound("train-0")
    problem = await asker.ask("/explain/gangs/default/gang/trian", status=404)
    assert "gang-train" in problem["detail"]
    assert "namespace" in (await asker.ask("/explain/pods/default/nobody", status=404))["detail"]
    assert "no such domain" in (await asker.ask("/explain/topology", status=404, under="nowhere"))["detail"]
    for path, params in (
        ("/explain/gangs", {"limit": "-1"}),
        ("/explain/gangs", {"limit": "100000"}),
        ("/explain/gangs", {"name": "x"}),
        ("/explain/gangs", {"state": "Sleeping"}),
        ("/explain/top", {"limit": "1e3"}),
        ("/explain/topology", {"under": "x" * 300}),
        ("/explain/topology", {"depth": "-1"}),
    ):
        assert next(iter(params)) in (await asker.ask(path, status=400, **params))["detail"]
    big = b"#" * (1024 * 1024 + 1)
    assert "larger" in (await asker.ask("/explain/whatif", big, 400))["detail"]


async def test_every_route_is_in_the_document_and_the_document_is_valid(
    home: live.Cluster, asker: questions.Asker
) -> None:
    top = await asker.ask("/explain/top")
    [web] = app.Scheduler(config.Config(port=0, host="127.0.0.1"), home.api, "other").webs()
    served = {route.path for route in web.config.app.routes if route.path.startswith("/explain")}
    assert served and served == set(asker.document["paths"])
    assert asker.document["openapi"] == "3.1.0"
    for schema in asker.document["components"]["schemas"].values():
        questions.DIALECT.check_schema(schema)
        assert schema["type"] != "object" or schema["additionalProperties"] is False
    top_of = {"$ref": "#/components/schemas/Top", "components": asker.document["components"]}
    questions.DIALECT(top_of).validate(top)
    with pytest.raises(jsonschema.ValidationError):
        questions.DIALECT(top_of).validate({**top, "more": 1})


async def test_before_the_first_sync_it_reports_it(home: live.Cluster) -> None:
    asker = questions.Asker(questions.free_port())
    scheduler = app.Scheduler(config.Config(port=asker.port, host="127.0.0.1", protect="nothing"), home.api, "early")
    [web] = scheduler.webs()
    serving = asyncio.create_task(web.serve())
    try:
        await home.until(lambda: true(lambda: web.started))
        for path, body in (("/explain/gangs", None), ("/explain/top", None), ("/explain/whatif", b"kind: Pod")):
            assert "not synced" in (await asker.ask(path, body, 503))["detail"]
    finally:
        web.should_exit = True
        await serving


async def test_a_standby_answers_and_reports_that_it_does_not_lead(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(app, "LEASE", {"lease_s": 600, "renew_s": 500.0, "retry_s": 0.05})
    await home.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
    asker = questions.Asker(questions.free_port())
    await home.start(leader_elect=True)
    assert home.scheduler
    await home.until(lambda: true(lambda: home.scheduler.leading))
    other = app.Scheduler(config.Config(port=asker.port, host="127.0.0.1", protect="nothing"), home.api, "other")
    task = asyncio.create_task(other.run())
    try:
        await home.until(lambda: true(lambda: other.loop is not None))
        await gang(home, "train", 3)
        nodes = await home.bound("train-0", "train-1", "train-2")
        await gang(home, "big", 2)
        await waiting(home, asker, "gang-big")
        explained = await asker.ask("/explain/gangs/default/gang/train")
        assert not explained["by"]["leads"] and "is a standby" in explained["by"]["note"]
        assert {member["pod"]: member["node"] for member in explained["members"]} == nodes
        assert [len(member["devices"]) for member in explained["members"]] == [8, 8, 8]
        assert explained["gang"]["state"] == "Running"
        explained = await asker.ask("/explain/gangs/default/gang/big")
        assert explained["refusal"]["missing"] == 8 and explained["passedOver"]
        explained = await asker.ask("/explain/whatif", yaml.safe_dump(job("one", 1)).encode())
        assert explained["fits"] and explained["gangs"][0]["members"][0]["node"] not in nodes.values()
        fleet = await asker.ask("/explain/map")
        [running] = fleet["gangs"]
        assert running["gang"] == "default/gang-train"
        owned = {fleet["names"][node] for node, _, _, owners in fleet["nodes"] if owners == [running["number"]] * 8}
        assert owned == set(nodes.values())
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def true(ask: Callable[[], object]) -> bool:
    return bool(ask())
