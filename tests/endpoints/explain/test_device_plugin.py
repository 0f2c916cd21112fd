"""What people are shown of the nodes of a device plugin: counts, and never which GPU a pod has."""

from pathlib import Path

import pytest
import yaml

from scheduler.record import journals, replays
from tests.endpoints.explain import jobs, questions
from tests.support import live


async def test_top_what_if_capacity_console_metrics_and_log(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3@device-plugin") as home:
        asker, audit = questions.Asker(questions.free_port()), tmp_path / "audit"
        audit.mkdir()
        await home.start(port=asker.port, audit_folder=str(audit))
        await home.create(*(live.on_plugin(live.pod(f"train-{rank}", "train", 2), 6) for rank in range(2)))
        node = (await home.bound("train-0", "train-1"))["train-0"]
        await home.api.patch(f"/api/v1/nodes/{node}/status", {"status": {"allocatable": {"nvidia.com/gpu": "7"}}})

        async def counted() -> bool:
            devices = (await asker.ask("/explain/top"))["devices"]
            return {name: count for name, count in devices.items() if count} == {
                "gpus": 24,
                "free": 11,
                "whole": 12,
                "failed": 1,
            }

        await home.until(counted)
        gang = await asker.ask("/explain/gangs/default/gang/train")
        assert [member["devices"] for member in gang["members"]] == [[], []]
        shown = await asker.ask(f"/explain/nodes/{node}")
        assert (shown["machine"], shown["linksAre"], shown["kubeletChooses"]) == ("hgx-h100", "assumed", True)
        assert [(each["name"], each["failed"], bool(each["gangs"])) for each in shown["devices"]].count(
            ("nvidia.com/gpu", False, True)
        ) == 6
        assert len((await asker.ask("/explain/map"))["nodes"]) == 3
        metrics = (await asker.raw("/metrics"))[2].decode()
        assert 'muster_gpus{model="nvidia.com/gpu:H100-SXM5-80GB",state="free"} 11.0' in metrics

        job = jobs.job("next", 2)
        job["spec"]["template"]["spec"]["containers"][0]["resources"] = {}
        live.on_plugin(job["spec"]["template"], 2)
        [asked] = (await asker.ask("/explain/whatif", yaml.safe_dump(job).encode()))["gangs"]
        assert asked["fits"] and asked["gpus"] == 4 and [member["devices"] for member in asked["members"]] == [[], []]
        [room] = (await asker.ask("/explain/capacity", yaml.safe_dump(job).encode(), replicas="9"))["gangs"]
        assert room["now"] == 2, room
    (term,) = journals.terms(audit)
    replayed = replays.replay(audit, term)
    assert replayed.difference is None and replayed.starts == 1


@pytest.mark.parametrize(
    ("fleet", "gpus", "fits", "words"),
    [
        ("hgx-h100=3,dgx-a100=3", 8, False, "a mix of A100-SXM4-80GB and H100-SXM5-80GB"),
        ("gb200-nvl72=3,gb200-nvl72=3", 4, True, "it would not start yet: it would run"),
    ],
)
async def test_what_if_knows_that_a_gang_would_wait(tmp_path: Path, fleet, gpus, fits, words) -> None:
    async with live.cluster(tmp_path, f"{fleet}@device-plugin") as home:
        asker = questions.Asker(questions.free_port())
        await home.start(port=asker.port)
        for name in "ab":
            pods = [live.on_plugin(live.pod(f"{name}-{rank}", name, 2), gpus) for rank in range(2)]
            for pod in pods:
                pod["metadata"]["annotations"]["muster.dev/expected-seconds"] = "600"
            await home.create(*pods)
            await home.bound(f"{name}-0", f"{name}-1")
        job = jobs.job("next", 2)
        job["metadata"]["annotations"] = {"muster.dev/expected-seconds": "86400", "muster.dev/communicates": "true"}
        job["spec"]["template"]["spec"]["containers"][0]["resources"] = {}
        live.on_plugin(job["spec"]["template"], gpus)
        [asked] = (await asker.ask("/explain/whatif", yaml.safe_dump(job).encode()))["gangs"]
        assert asked["fits"] == fits and words in asked["text"]
        assert fits or len(asked["needsToGo"]["gangs"]) == 1
