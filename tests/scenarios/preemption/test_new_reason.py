"""The row and the detector that docs/contributing/architecture.md shows are all that a new reason for eviction needs."""

import asyncio
import re
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from scheduler.controller.lifecycle import detectors, reconcile
from scheduler.controller.writer import failed_jobs
from scheduler.core.gang import effects
from tests.support import scenarios
from tests.support.mock_clusters import Gang

PAGE = Path(__file__).parents[3] / "docs/contributing/architecture.md"


def add_example(folder, monkeypatch, arguments):
    section = PAGE.read_text().partition("### A reason for eviction")[2]
    row, module, *_ = re.findall(r"```python\n(.*?)```", section, re.S)
    scope = dict(vars(effects))
    exec(row, scope)
    reason = effects.Eviction._new_member_(effects.Eviction, *scope["HUNG"])
    reason._name_ = "HUNG"
    monkeypatch.setattr(effects.Eviction, "HUNG", reason, raising=False)
    (folder / "hung_pods.py").write_text(module.replace("HUNG)", f"HUNG{arguments})"))
    monkeypatch.setattr(detectors, "__path__", [*detectors.__path__, str(folder)])
    monkeypatch.setattr(reconcile, "DETECTORS", detectors.load())
    del sys.modules[f"{detectors.__name__}.hung_pods"], detectors.hung_pods


@pytest.mark.parametrize(
    ("arguments", "event", "deleted"), [("", "GangEvicted", 2), (", only=hung", "PodsReplaced", 1)]
)
def test_a_new_reason_evicts_and_is_reported_in_its_own_words(tmp_path, monkeypatch, arguments, event, deleted):
    async def play(cluster):
        cluster.submit(Gang("train", "job", 2, 4))
        await asyncio.sleep(30)
        cluster.patch(
            "pods", cluster.pods()[0]["metadata"]["name"], {"metadata": {"labels": {"example.com/hung": "y"}}}
        )
        await asyncio.sleep(590)
        assert cluster.made["train"] == 2
        await asyncio.sleep(120)
        assert (cluster.made["train"], scenarios.count_running(cluster, "train")) == (2 + deleted, 2)
        assert "a pod has hung for ten minutes" in scenarios.last_event(cluster, "train", event)
        assert not scenarios.last_event(cluster, "train", "GangNotBound")
        metrics = cluster.home.scheduler.meters.registry
        assert metrics.get_sample_value("muster_evictions_total", {"reason": "PodHung"}) == (None if arguments else 1)

    add_example(tmp_path, monkeypatch, arguments)
    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("can_fail", [True, False])
def test_any_reason_can_end_a_job(tmp_path, monkeypatch, can_fail):
    async def play(cluster):
        cluster.submit(Gang("train", "job", 2, 4))
        await asyncio.sleep(30)
        cluster.patch(
            "pods", cluster.pods()[0]["metadata"]["name"], {"metadata": {"labels": {"example.com/hung": "y"}}}
        )
        await asyncio.sleep(700)
        await cluster.restart()
        await asyncio.sleep(60)
        assert not scenarios.running(cluster)
        if can_fail:
            assert cluster.of("jobs.batch")[0]["status"]["conditions"][0]["reason"] == "PodHung"
        else:
            assert cluster.of("gangplacements.muster.dev")[0]["status"]["reason"] == "PodHung"

    if not can_fail:
        monkeypatch.setattr(failed_jobs, "of", lambda _: [])
    add_example(tmp_path, monkeypatch, "")
    effects.Eviction.HUNG.rule = replace(effects.Eviction.HUNG.rule, requeues=False)
    scenarios.run(tmp_path, monkeypatch, play)
