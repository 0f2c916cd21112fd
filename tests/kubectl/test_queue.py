"""`kubectl muster queue` against a running scheduler, and its tables."""

import asyncio
import functools
import io
import itertools
import json
import random
import re
from unittest import mock

import aiohttp
import pytest
import yaml

from scheduler.common import scheduler_client
from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.endpoints.explain import explain_gangs
from scheduler.endpoints.explain.queue import listings
from scheduler.kubectl import cli, controls, queue_views, records, tables
from tests.endpoints.explain import questions
from tests.endpoints.explain.access_rights import Rights
from tests.support import fake_kueue, live, owner_objects
from tools.demo import jobset

JOBS = paths.of("batch/v1", "jobs", "default")
CRDS = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
TEMPLATE = {"spec": live.pod("any")["spec"]}
LOGGED = re.compile(r"^[\d-]+ [\d:]+ \[.*\n", re.M)
"""The scheduler runs in the same process, and logs to the same stream."""


@pytest.fixture
async def home(tmp_path):
    async with live.cluster(tmp_path) as cluster:
        yield cluster


class User:
    def __init__(self, capsys):
        self.asker, self.capsys = questions.Asker(questions.free_port()), capsys

    async def run(self, *words):
        self.capsys.readouterr()
        assert await asyncio.to_thread(cli.main, [*words, "--server", self.asker.server, "-n", "default"]) == 0
        return LOGGED.sub("", self.capsys.readouterr().out)

    async def sees(self, *expected, section="waiting", fields=("position", "name", "reason")):
        for _ in range(int(live.WAIT_S * 20)):
            rows = (await self.asker.ask("/explain/queue", running="1", finished="600"))[section]
            if (seen := tuple(tuple(map(row.get, fields)) for row in rows)) == expected:
                break
            await asyncio.sleep(0.05)
        assert seen == expected
        return rows


@pytest.fixture
def user(capsys):
    return User(capsys)


async def fill(home):
    await home.create(*(live.pod(f"full-{rank}", "full", 4, expected_seconds="7200") for rank in range(4)))
    await home.bound(*(f"full-{rank}" for rank in range(4)))


async def job(home, name, labels=(), **spec):
    spec = {"parallelism": 2, "completions": 2, "completionMode": "Indexed", "template": TEMPLATE} | spec
    item = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "labels": dict(labels)}, "spec": spec}
    uid = (await home.api.create(JOBS, item))["metadata"]["uid"]
    return {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}


async def test_the_queue_from_submission_to_the_end(home, user):
    await home.start(port=user.asker.port)
    await fill(home)
    await home.create(*(live.pod(f"sweep-{number}", claim="one") for number in range(12)))
    await home.create(live.pod("short", expected_seconds="600"), live.pod("half-0", "half", 2))
    await user.sees(
        (1, 1, "short", "InsufficientGPUs"),
        (2, 12, mock.ANY, "InsufficientGPUs"),
        (None, 1, "gang-half", "Incomplete"),
        fields=("position", "count", "name", "reason"),
    )
    rows = [line.split() for line in (await user.run("queue", "--running")).splitlines()]
    assert rows[1][:7] == ["1", "pod/short", "default", "0", "8", mock.ANY, "10m"]
    assert rows[2][1].endswith("[x12]") and rows[2][6] == "1h?"
    assert rows[-1][0] == "gangplacement/gang-full" and rows[-1][-2] in ("2h", "1h59m")
    assert "2-13" in await user.run("queue", "-A", "-o", "wide")
    assert len((await user.run("queue", "-o", "name")).split()) == 14
    assert yaml.safe_load(await user.run("queue", "--expand", "--limit=3", "-o", "yaml"))["omitted"] == 11
    explained = await user.run("explain", "gang", "short", "-o", "wide")
    assert "1 of 13" in explained and "10 min, as declared by the workload" in explained
    stored = printed(await records.queue(home.api, "default", True, 10))
    assert "gangplacement/gang-full" in stored.partition("Running:")[2]
    for rank in range(4):
        await home.api.delete(paths.of("v1", "pods", "default", f"full-{rank}"), grace_s=0)
    [ended] = await user.sees((None, "gang-full", "Ended"), section="finished")
    assert "" < ended["since"] <= ended["ends"]
    assert "gang-full" in await user.run("queue", "--finished") and "gang-full" not in await user.run("queue")


async def test_suspended_jobs_are_shown_as_suspended(home, user):
    await home.api.create(CRDS, jobset.DEFINITION)
    await home.start(port=user.asker.port)
    await fill(home)
    train = await job(home, "train")
    await home.create(*(owner_objects.indexed(f"train-{index}", train, index) for index in range(2)))
    await user.sees((1, "train", "InsufficientGPUs"))
    await home.api.patch(f"{JOBS}/train", {"spec": {"suspend": True}})
    await user.sees((None, "train", "Suspended"))
    for index in range(2):
        assert "Suspended for" in await user.run("explain", "gang", "train")
        await home.api.delete(paths.of("v1", "pods", "default", f"train-{index}"), grace_s=0)
    await job(home, "no-gpus", suspend=True, template={"spec": {"containers": [{"name": "main", "image": "test"}]}})
    spec = {"suspend": True, "replicatedJobs": [owner_objects.replicated("workers", 3)]}
    spec["replicatedJobs"][0]["template"]["spec"]["template"] = TEMPLATE
    first = (await owner_objects.created(home, "jobset.x-k8s.io/v1alpha2", "JobSet", spec))["name"]
    await user.sees(("Job", 16, "Suspended"), ("JobSet", 24, "Suspended"), fields=("kind", "gpus", "state"))
    await user.sees(section="finished")
    for kind, name in (("Job", "train"), ("JobSet", first)):
        assert "Suspended for" in await user.run("explain", "gang", name, "--kind", kind)


async def test_explain_is_brief_and_takes_the_names_that_kubectl_prints(home, user):
    await home.start(port=user.asker.port)
    await fill(home)
    train = await job(home, "train")
    await home.create(*(owner_objects.indexed(f"train-{index}", train, index) for index in range(2)))
    await user.sees((1, "train", "InsufficientGPUs"))
    for name in ("job/train", "job.batch/train", "jobs/train", "train"):
        title, *lines = (await user.run("explain", name)).splitlines()
        facts = {key.strip(): value.strip() for key, value in (line.split(":", 1) for line in lines)}
        assert title == "Job default/train"
        assert [key for key in facts if key != "expected"] == ["state", "cause", "position", "blocked by", "remedy"]
    assert facts["state"].endswith("(InsufficientGPUs)") and facts["blocked by"] == "gang default/gang-full"
    line = json.loads(await user.run("explain", "job/train", "-o", "json"))["gang"]
    assert line["why"] == f"InsufficientGPUs: {facts['cause']}; {facts['remedy']}"
    assert "pod default/train-0" in await user.run("explain", "pod/train-0")


async def test_a_name_without_a_gang_is_told_apart_from_a_job_without_pods(home, user):
    await home.start(port=user.asker.port)
    await job(home, "refused")
    await home.create(*(live.pod(f"{letter}-pod", claim="one") for letter in "abcdefghij"))

    async def says(name, words):
        return words in (await user.asker.ask(f"/explain/gangs/default/job/{name}", status=404))["detail"]

    await home.until(functools.partial(says, "refused", "kubectl describe job refused -n default"))
    await home.until(functools.partial(says, "misspelt", "Pod default/h-pod and 2 more"))


async def test_holds_overrides_and_stops(home, user):
    await home.start(port=user.asker.port, preempt="offer")
    await fill(home)
    for number, name in enumerate("ab", 1):
        owner = await job(home, name)
        await home.create(*(owner_objects.indexed(f"{name}-{index}", owner, index) for index in range(2)))
        await user.sees(*[(1, "a"), (2, "b")][:number], fields=("position", "name"))
    await controls.set_priority(home.api, "default", "job/b", 9)
    await user.sees((1, "b", 0), (2, "a", None), fields=("position", "name", "ownPriority"))
    assert " 9* " in await user.run("queue")
    assert "changed its priority from 0 to 9" in await user.run("explain", "job/b", "-o", "wide")
    await controls.hold(home.api, "default", "job/b")
    await user.sees((1, "a", "InsufficientGPUs"), (None, "b", "Held"))
    await controls.stop(home.api, "", "")
    await user.sees((None, "a", "QueueStopped"), (None, "b", "Held"))


async def test_jobs_that_wait_for_kueue(home, user):
    crd = fake_kueue.definition("workloads", "Workload", "Namespaced")
    await home.api.create(CRDS, crd)
    api = f"kueue.x-k8s.io/{crd['spec']['versions'][0]['name']}"
    train = await job(home, "train", {"kueue.x-k8s.io/queue-name": "team"}, suspend=True)
    crd = json.dumps(fake_kueue.definition("rayjobs", "RayJob", "Namespaced"))
    await home.api.create(CRDS, json.loads(crd.replace("kueue.x-k8s.io", "ray.io").replace(api.split("/")[1], "v1")))
    workers = {"groupName": "workers", "replicas": 1, "template": TEMPLATE}
    cluster = {"headGroupSpec": {"template": TEMPLATE}, "workerGroupSpecs": [workers]}
    ray = await owner_objects.created(home, "ray.io/v1", "RayJob", {"suspend": True, "rayClusterSpec": cluster})
    for reference in (train, ray):
        spec = {"priority": 7, "podSets": [{"name": "main", "count": 2, "template": TEMPLATE}]}
        item = {"metadata": {"name": reference["name"], "ownerReferences": [reference]}, "spec": spec}
        await home.api.create(paths.of(api, "workloads", "default"), item | {"apiVersion": api, "kind": "Workload"})
    await home.start(port=user.asker.port)
    await user.sees(*[(None, 7, 16, "WaitsForKueue")] * 2, fields=("position", "priority", "gpus", "reason"))
    assert "until Kueue admits" in await user.run("explain", "gang", ray["name"])
    for owner in (train, ray):
        await home.api.patch(paths.of(api, "workloads", "default", owner["name"]), {"spec": {"active": False}})
    await user.sees(("Job", 16, "Suspended"), ("RayJob", 16, "Suspended"), fields=("kind", "gpus", "reason"))
    assert "spec.active" in await user.run("explain", "gang", ray["name"])


async def test_a_researcher_sees_true_positions_and_no_other_names(home, monkeypatch):
    monkeypatch.setattr(home.api, "create", Rights(home).answer)
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port, protect="explain", queue="fifo")
    await fill(home)

    async def is_queued(key):
        return key in home.scheduler.loop.machine.queue.waiting

    for space in ("birch", "amber"):
        await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": space}})
        await home.create(live.template("eight", 8), space=space)
        await home.create(live.pod(f"{space}-train"), space=space)
        await home.until(functools.partial(is_queued, f"{space}/pod-{space}-train"))
    await job(home, "secret", suspend=True)
    async with aiohttp.ClientSession(asker.server, headers={"Authorization": "Bearer amber"}) as session:
        listed = await (await session.get("/explain/queue?running=1&finished=600")).text()
        explained = await (await session.get("/explain/gangs/amber/gang/amber-train")).text()
        assert (await session.get("/explain/queue?namespace=birch")).status == 403
    assert [(row["position"], row["name"]) for row in json.loads(listed)["waiting"]] == [(2, "amber-train")]
    assert json.loads(explained)["queue"]["position"] == 2 and names.EXPECTED_S in explained
    assert not [word for word in ("birch", "secret", "gang-full") if word in listed + explained]


@pytest.mark.regression
async def test_a_running_row_has_the_gpus_and_nodes_of_all_its_gangs(home, user):
    await home.start(port=user.asker.port)
    await home.create(*(live.pod(f"sweep-{number}", claim="one") for number in range(12)))
    nodes = len(set((await home.bound(*(f"sweep-{number}" for number in range(12)))).values()))
    await user.sees((12, 1, 12, nodes), section="running", fields=("count", "gpus", "totalGpus", "totalNodes"))
    printed_row = (await user.run("queue", "--running")).splitlines()[-1].split()
    [shown] = (await user.asker.ask("/explain/overview/running"))["table"]["rows"]
    assert printed_row[3:5] == ["12", str(nodes)] and nodes > 1
    assert list(shown["cells"].values())[1:6] == printed_row[:5]


@pytest.mark.regression
async def test_a_finished_job_has_the_gpus_of_all_its_pods(home, user):
    await home.start(port=user.asker.port)
    owner = await job(home, "train")
    await home.create(*(owner_objects.indexed(f"train-{number}", owner, number) for number in range(2)))
    await home.bound("train-0", "train-1")
    for number, left in enumerate([[(8,)], []]):
        path = paths.of("v1", "pods", "default", f"train-{number}", "status")
        await home.api.patch(path, {"status": {"phase": "Succeeded"}})
        await user.sees(*left, section="running", fields=("gpus",))
    await user.sees(("train", 16), section="finished", fields=("name", "gpus"))


async def test_the_loop_runs_during_a_listing(home, user, monkeypatch):
    await home.start(port=user.asker.port)
    await fill(home)
    owner = await job(home, "first", parallelism=5, completions=1000)
    await home.create(*(owner_objects.indexed(f"first-{number}", owner, number) for number in range(5)))
    await user.sees(("first", 5, 5), fields=("name", "count", "lastPosition"))
    in_one_turn, lengths, line = [], [], explain_gangs.Explain.summarize_gang

    def counted(self, gang):
        in_one_turn.append(gang)
        lengths.append(len(in_one_turn))
        asyncio.get_running_loop().call_soon(in_one_turn.clear)
        return line(self, gang)

    monkeypatch.setattr(listings, "SLICE_S", 0)
    monkeypatch.setattr(explain_gangs.Explain, "summarize_gang", counted)
    await user.asker.ask("/explain/queue", grouped="0")
    assert lengths == [1] * 5


def printed(answer, namespace=""):
    queue_views.show(tables.Paper(out := io.StringIO(), False), answer, namespace, False)
    return out.getvalue()


def answer_with(**fields):
    then, later = "2027-01-01T00:00:00Z", "2027-12-30T23:00:00Z"
    row = dict.fromkeys(("namespace", "name", "gang", "tenant", "state", "reason", "why"), "x")
    row |= dict.fromkeys(("position", "lastPosition", "count", "gpus", "nodes"), 5000)
    row |= {"kind": "LeaderWorkerSet", "priority": -(2**31), "since": then, "ends": later}
    row |= {"runTime": {"seconds": 86_399, "source": "Guess"}, "starts": {"median": later, "latest": ""}}
    return {"by": {"at": "2027-06-01T12:00:00Z"}} | {section: [row | fields] for section in queue_views.SECTIONS}


def test_long_names_fit_in_120_columns():
    dice = random.Random(0)
    for _ in range(20):
        long = {key: "\x1b" + "n" * dice.choice([1, 20, 62, 250]) for key in ("namespace", "name", "tenant")}
        text = printed(answer_with(reason="InsufficientAccelerators", **long), dice.choice(["", "ml"]))
        assert max(map(len, text.splitlines())) <= 120 and "\x1b" not in text
        assert text.count("[x5000]") == text.count("InsufficientAccelerators") == 3


def test_a_watch_reports_changes_and_outlasts_an_outage(monkeypatch, capsys):
    monkeypatch.setattr(queue_views.time, "sleep", lambda _: None)
    down = scheduler_client.Unreachable("no leader")
    answers = [answer_with(position=2), answer_with(position=2, ends=""), down, down, answer_with(position=1)]
    assert list(itertools.islice(queue_views.changes(mock.Mock(side_effect=answers)), 2)) == answers[::4]
    assert capsys.readouterr().err.count("no leader") == 1
    with pytest.raises(scheduler_client.Unreachable):
        next(queue_views.changes(mock.Mock(side_effect=down)))
