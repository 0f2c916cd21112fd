"""A scheduler without a policy learns the pod mix, logs it, and passes it on to the next leader."""

import asyncio
import json

import msgspec
import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import gangs, requests
from scheduler.core.placement import learned_mixes
from scheduler.programs.service.loop import mix_updates
from scheduler.programs.service.replica import pod_mixes, saved_state
from scheduler.record import journals, replays
from tests.support import mock_clusters, scenarios

RECORD = "configmaps", "muster-system", saved_state.NAME


async def submit(cluster, name, gpus, size=1, **more):
    cluster.submit(mock_clusters.Gang(name, "bare", size, gpus, resource=mock_clusters.GPU, **more))
    await asyncio.sleep(4)


def learned(cluster):
    return {
        item.pod.gpus: item.count // learned_mixes.NEW_POD_WEIGHT
        for item in scenarios.machine(cluster).scoring.target.items
    }


async def restart_with(cluster, content):
    await cluster.home.api.patch(paths.of("v1", *RECORD), {"data": {pod_mixes.ENTRY.key: content}})
    await cluster.restart()
    await asyncio.sleep(4)


@pytest.mark.slow
@pytest.mark.regression
def test_pods_spare_the_gpu_model_that_others_have_selected(tmp_path, monkeypatch):
    async def play(cluster):
        wanted, other = scenarios.nodes(cluster)
        await submit(cluster, "picky", 1, node=wanted)
        cluster.patch("nodes", other, {"metadata": {"labels": {"muster.dev/rack": "r0"}}})
        await submit(cluster, "any", 4)
        assert scenarios.nodes_of(cluster, "any") == [other]
        lines = journals.lines(tmp_path / "log", journals.terms(tmp_path / "log")[-1])
        assert [json.loads(line).get("kind") for line in lines].count("PodMixChanged") == 2
        assert replays.replay(tmp_path / "log").difference is None

    fleet = "hgx-h100=1,hgx-h200=1@device-plugin"
    scenarios.run(tmp_path, monkeypatch, play, fleet, audit_folder=str(tmp_path / "log"))


@pytest.mark.slow
@pytest.mark.regression
def test_the_next_leader_continues_the_mix_and_counts_each_gang_once(tmp_path, monkeypatch):
    async def play(cluster):
        await submit(cluster, "ended", 1)
        await submit(cluster, "runs", 2)
        await submit(cluster, "waits", 4, size=2)
        cluster.end("ended")
        await asyncio.sleep(saved_state.REST_S)
        await submit(cluster, "unsaved", 3)
        await cluster.restart()
        await asyncio.sleep(saved_state.REST_S + 5)
        assert learned(cluster) == {1: 1, 2: 1, 3: 1, 4: 2}
        assert cluster.home.scheduler.loop.core.mixes.learner.submissions == 4

        await cluster.home.api.patch(paths.of("v1", *RECORD), {"data": {pod_mixes.ENTRY.key: "{}"}})
        await asyncio.sleep(2 * saved_state.REST_S)
        assert cluster.store.get(*RECORD)["data"][pod_mixes.ENTRY.key] == "{}", (
            "nothing is written without a submission"
        )

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1@device-plugin")


@pytest.mark.slow
def test_without_a_valid_record_the_mix_comes_from_running_and_waiting_gangs(tmp_path, monkeypatch):
    async def play(cluster):
        await submit(cluster, "runs", 2)
        await submit(cluster, "waits", 8)
        for rows in ("[", '[[[1,0,"",[],0],5]]', '[[[1,1000,"",[],0],-5]]', "[]"):
            await restart_with(cluster, f'{{"history":{{"published":{rows}}}}}')
            assert learned(cluster) == {2: 1, 8: 1}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1@device-plugin")


@pytest.mark.slow
def test_gangs_start_while_a_mix_with_many_shares_is_priced(tmp_path, monkeypatch):
    async def play(cluster):
        priced, to_thread = asyncio.Event(), asyncio.to_thread

        async def delayed(function, *given, **named):
            if function is pod_mixes.price_tables.value_by_free_gpu_milli:
                await priced.wait()
                return function(*given)
            return await to_thread(function, *given, **named)

        monkeypatch.setattr(asyncio, "to_thread", delayed)
        roles = tuple(gangs.Role(f"r{n}", 1, requests.PodRequest(gpus=1, gpu_milli=70 * n)) for n in range(1, 13))
        learner = learned_mixes.PodMixLearner()
        learner.observe_submitted_gang(gangs.Gang("shares", roles), scenarios.machine(cluster).scoring.topology)
        await restart_with(cluster, pod_mixes.encode(mix_updates.Record(learner.export_history())))
        await submit(cluster, "next", 2)
        assert scenarios.running(cluster) == {"next"} and not learned(cluster)
        priced.set()
        await asyncio.sleep(2)
        assert len(scenarios.machine(cluster).scoring.target.items) == 13
        assert cluster.home.scheduler.loop.core.mixes.pending is None

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1@device-plugin")


def test_a_record_that_is_too_large_keeps_its_most_frequent_kinds():
    weights = tuple((learned_mixes.Kind(1, 1000, "", ("m" * 1000,), n), n) for n in range(1, 101))
    text = pod_mixes.encode(mix_updates.Record(learned_mixes.History(9, weights, weights)))
    assert len(text) <= pod_mixes.MAX_BYTES
    assert msgspec.json.decode(text, type=mix_updates.Record).history.published[0] == weights[-1]
