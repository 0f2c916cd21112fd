"""Whatever somebody writes into the free-form fields of one object, other jobs start and no device is given twice."""

import asyncio
import os
import random
from typing import Any

import orjson
import pytest

from scheduler.controller.documents import registry
from scheduler.core.model import annotations, plugin_resources
from scheduler.inputs.cluster import caches
from scheduler.inputs.workloads import operators
from tests.scenarios.device_plugin import plugin_clusters
from tests.support import custom_resources, live, mock_clusters, raw_values, scenarios
from tests.testbed.embedded.kinds import Kind
from tests.testbed.embedded.requests.paths import Target

pytestmark = pytest.mark.regression

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "1 2").split()]
KINDS = (*caches.watched(), *registry.WATCHED_KINDS)
ODD = (b"null", b"true", b"-1", b"1e308", b"9" * 30, b'""', b"[]", b"{}", b"[[null]]", b'{"":{"":[1]}}', b'"\\u0000"')
LARGE = (b'"%s"' % (b"x" * 200_000), orjson.dumps([0] * 20_000), orjson.dumps(dict.fromkeys(map(str, range(5000)))))
FIELDS = "template replicas replicatedJobs minMember tasks podSets workerGroupSpecs selector levels conditions extra"
POD_SPEC = {"containers": [{"name": "main", "image": "test"}]}
CLUSTER_SCOPED = {"topologies", "resourceflavors", "admissionchecks", "clusterqueues", "queues", "hypernodes"}
CLUSTER_SCOPED |= {"noderesourcetopologies", "csidrivers"}


def devices(parameters: Any, count: int = 1) -> dict[str, Any]:
    spec = live.template("", count)["spec"]["spec"]
    spec["devices"]["config"] = [{"opaque": {"driver": "nic.example.com", "parameters": {"a": parameters}}}]
    return spec


def events(cluster: mock_clusters.MockCluster, name: str) -> list[str]:
    about = (each for each in cluster.of("events") if each["involvedObject"]["name"] == name)
    return [each["message"] for each in about if each["reason"] == "SetAside"]


async def with_raw_values(cluster: mock_clusters.MockCluster) -> raw_values.RawValues:
    raw = raw_values.RawValues(cluster.server)
    await cluster.restart()  # for new watches
    return raw


async def starts(cluster: mock_clusters.MockCluster, name: str, gpus: int = 1) -> bool:
    cluster.submit(mock_clusters.Gang(name, "job", 1, gpus))
    await asyncio.sleep(30)
    return scenarios.count_running(cluster, name) == 1


async def serve_every_kind(cluster: mock_clusters.MockCluster) -> list[Any]:
    """Install the watched kinds that the server lacks, and return all of them as it serves them."""
    served, found = cluster.server.objects.served, {}
    named = {(each.group, each.plural): each.api_kind for each in operators.registry().stores.values()}
    for kind in KINDS:
        keys = [("", *path.split("/")[2:])[-3:] for path in kind.paths]
        if not any(key in served for key in keys):
            group, version, plural = keys[0]
            scope = "Cluster" if plural in CLUSTER_SCOPED else "Namespaced"
            name = named.get((group, plural), plural.title())
            if "." in group:
                await custom_resources.install(cluster.home, f"{group}/{version}", name, scope, plural)
            else:
                served[keys[0]] = Kind(group, version, plural, name)
        key = next(key for key in keys if key in served)
        found[key] = served[key]
    return list(found.values())


def fuzzed(kind: Any, name: str, draw: random.Random, raw: raw_values.RawValues) -> dict[str, Any]:
    """Return an object with random values wherever the real server would accept them, and in a few places more."""

    def value() -> bytes:
        return draw.choice(draw.choice((list(raw_values.UNREADABLE.values()), ODD, LARGE)))

    def free() -> str:
        return raw.placeholder(value())

    keys = [key for key in vars(annotations.names).values() if isinstance(key, str) and key.startswith("muster.dev/")]
    notes = {key: value()[:20_000].decode(errors="replace") for key in draw.sample(sorted(keys), 3)}
    bodies = {
        "pods": {"spec": POD_SPEC},
        "jobs": {"spec": {"template": {"spec": POD_SPEC}}},
        "resourceclaims": {"spec": devices(free())},
        "resourceclaimtemplates": {"spec": {"spec": devices(free())}},
        "deviceclasses": {"spec": {"config": devices(free())["devices"]["config"]}},
        "resourceslices": {
            "spec": {"driver": "x.example.com", "allNodes": True, "pool": {"name": name, "resourceSliceCount": 1}}
        },
        "devicetaintrules": {"spec": {"deviceSelector": {"driver": "x"}, "taint": {"key": "a", "effect": "None"}}},
        "controllerrevisions": {"data": free(), "revision": 1},
        "priorityclasses": {"value": 1},
    }
    body = bodies.get(kind.plural, {"spec": {}})
    # The server enforces the types of the kinds that an administrator installs for the whole cluster.
    if kind.custom and kind.namespaced and kind.group != "muster.dev":
        body = {part: {field: free() for field in draw.sample(FIELDS.split(), 3)} for part in ("spec", "status")}
    return {"metadata": {"name": name, "labels": {"gang": name}, "annotations": notes}, **body, "unknown": free()}


@pytest.mark.parametrize("seed", SEEDS)
def test_an_unrelated_job_starts_whatever_the_free_form_fields_of_any_kind_hold(tmp_path, monkeypatch, seed):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        draw, raw = random.Random(seed), raw_values.RawValues(cluster.server)
        kinds = await serve_every_kind(cluster)
        await cluster.restart()
        for number in range(2):
            for kind in kinds:
                target = Target(kind, "default" if kind.namespaced else "")
                cluster.server.objects.create(target, fuzzed(kind, f"odd-{number}", draw, raw), "town")
            await asyncio.sleep(5)
            assert await starts(cluster, f"watched-{number}"), scenarios.message(cluster, f"watched-{number}")
        await cluster.restart()
        assert await starts(cluster, "listed"), scenarios.message(cluster, "listed")
        assert events(cluster, "odd-0")

    scenarios.run(tmp_path, monkeypatch, play)


def test_an_event_names_each_unreadable_claim_and_its_field(tmp_path, monkeypatch):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        raw = await with_raw_values(cluster)
        for number, text in enumerate(raw_values.UNREADABLE.values()):
            claim = {"metadata": {"name": f"odd-{number}"}, "spec": devices(raw.placeholder(text))}
            cluster.create(mock_clusters.CLAIMS, claim)
        assert await starts(cluster, "other")
        for number in range(len(raw_values.UNREADABLE)):
            assert "the field spec.devices.config[0].opaque.parameters " in events(cluster, f"odd-{number}")[0]

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("restarts", [False, True])
def test_the_devices_of_an_unreadable_claim_stay_taken_and_the_rest_of_its_node_usable(tmp_path, monkeypatch, restarts):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        deep = (await with_raw_values(cluster)).placeholder(raw_values.UNREADABLE["too deep to decode"])
        [node] = scenarios.nodes(cluster)
        cluster.create(mock_clusters.CLAIMS, {"metadata": {"name": "deep"}, "spec": devices(deep, 6)})
        rows = [{"request": "gpus", "driver": live.GPU_CLASS, "pool": node, "device": f"gpu-{n}"} for n in range(6)]
        cluster.patch(
            mock_clusters.CLAIMS, "deep", {"status": {"allocation": {"devices": {"results": rows}}}}, "status"
        )
        if restarts:
            await cluster.restart()
        assert not await starts(cluster, "four", 4)
        assert await starts(cluster, "two", 2)
        assert "ignores a part" in events(cluster, "deep")[-1]
        cluster.patch(mock_clusters.CLAIMS, "deep", {"status": {"allocation": None}}, "status")
        await asyncio.sleep(30)
        assert scenarios.count_running(cluster, "four") == 1

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("fleet", [plugin_clusters.fleet(1), "hgx-h100=1"])
def test_the_gpus_of_a_pod_with_unreadable_managed_fields_stay_taken(tmp_path, monkeypatch, fleet, restarts):
    """The API server checks the types of all other fields of a pod."""

    def gang(name: str, gpus: int) -> mock_clusters.Gang:
        return mock_clusters.Gang(name, "job", 1, gpus, resource=plugin_resources.NVIDIA_GPU * ("@" in fleet))

    async def play(cluster: mock_clusters.MockCluster) -> None:
        deep = (await with_raw_values(cluster)).placeholder(raw_values.UNREADABLE["too deep to decode"])
        cluster.submit(gang("deep", 8))
        await asyncio.sleep(30)
        [pod] = cluster.of("pods")
        value = [{"manager": "other", "fieldsV1": {"f:a": deep}}]
        cluster.patch("pods", pod["metadata"]["name"], {"metadata": {"managedFields": value}})
        if restarts:
            await cluster.restart()
        cluster.submit(gang("four", 4))
        await asyncio.sleep(60)
        assert scenarios.running_pods(cluster) == {pod["metadata"]["name"]}
        assert plugin_clusters.all_gated(cluster, "four", 1)
        cluster.end("deep")
        await asyncio.sleep(60)
        assert scenarios.count_running(cluster, "four") == 1

    scenarios.run(tmp_path, monkeypatch, play, fleet)


def test_muster_never_allocates_a_claim_whose_configuration_it_would_copy_in_part(tmp_path, monkeypatch):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        deep = (await with_raw_values(cluster)).placeholder(raw_values.UNREADABLE["past the limit"])
        cluster.create(mock_clusters.TEMPLATES, {"metadata": {"name": "deep"}, "spec": {"spec": devices(deep)}})
        pod = live.pod("deep", claim="deep")
        pod["metadata"]["labels"] = {"gang": "deep"}
        cluster.create("pods", pod)
        await asyncio.sleep(30)
        [claim] = cluster.of(mock_clusters.CLAIMS)
        assert not claim.get("status") and "set this object aside" in events(cluster, claim["metadata"]["name"])[0]
        assert await starts(cluster, "other", 8)

    scenarios.run(tmp_path, monkeypatch, play)
