"""`explain` and the controls take a workload as kubectl names it, whatever lies between it and its pods."""

import asyncio
import copy
import json
import re

import msgspec
import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.writer import inference_pools
from scheduler.core.model import names
from scheduler.endpoints.explain import answer_types
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from scheduler.kubectl import cli
from tests.endpoints.explain import questions
from tests.support import live, owner_objects, shared_claim_pods
from tools.demo import jobset

TRAINER, WRAPPERS = "trainer.kubeflow.org/v1alpha1", "example.com/v1"
TEMPLATE = {"spec": live.pod("any")["spec"]}
LOGGED = re.compile(r"^[\d-]+ [\d:]+ \[.*\n", re.M)


class User:
    def __init__(self, home, capsys):
        self.home, self.capsys, self.asker = home, capsys, questions.Asker(questions.free_port())

    async def run(self, words, code=0):
        self.capsys.readouterr()
        options = "--server", self.asker.server, "--kubeconfig", str(self.home.kubeconfig), "-n", "default"
        exited = await asyncio.to_thread(cli.main, [*words.split(), *options])
        printed = self.capsys.readouterr()
        assert exited == code, (words, printed)
        return LOGGED.sub("", printed.err if code else printed.out)

    async def gangs(self, words):
        """Return the kind of a workload, and the names and states of its gangs."""
        answer = msgspec.convert(json.loads(await self.run(f"explain {words} -o json")), answer_types.Gang)
        assert answer.gang.name == answer.workload.gangs[0].name and answer.workload.total == len(answer.workload.gangs)
        return answer.workload.kind, [(each.name, each.state) for each in answer.workload.gangs]

    async def settles(self, running, waiting):
        async def has_settled():
            lines = (await self.asker.ask("/explain/gangs"))["gangs"]
            states = sorted(each["state"] for each in lines if each["why"])
            return states == ["Running"] * running + ["Waiting"] * waiting

        await self.home.until(has_settled)

    async def create(self, api, kind, name, owner=None, **spec):
        metadata = {"name": name, "ownerReferences": [owner] if owner else []}
        item = {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec}
        uid = (await self.home.api.create(paths.of(api, f"{kind.lower()}s", "default"), item))["metadata"]["uid"]
        return {"apiVersion": api, "kind": kind, "name": name, "uid": uid, "controller": True}

    async def deploy(self, name, replicas):
        top = await self.create("apps/v1", "Deployment", name, replicas=replicas, template=TEMPLATE)
        below = top | {"kind": "ReplicaSet", "name": f"{name}-abc"}  # The mock API server has no such kind.
        labels = {well_known.TEMPLATE_HASH: "abc"}
        await self.home.create(*(owner_objects.member(f"{name}-abc-{n}", below, labels) for n in range(replicas)))


def definition(api, kind, *short):
    made, (group, version) = copy.deepcopy(jobset.DEFINITION), api.split("/")
    made["metadata"]["name"] = f"{kind.lower()}s.{group}"
    called = {"kind": kind, "plural": f"{kind.lower()}s", "singular": kind.lower(), "shortNames": list(short)}
    made["spec"] |= {"group": group, "names": called}
    made["spec"]["versions"][0]["name"] = version
    return made


@pytest.fixture
async def user(tmp_path, capsys):
    """A user of a cluster with four nodes. Each pod of these tests takes a whole node."""
    async with live.cluster(tmp_path) as home:
        for made in (
            jobset.DEFINITION,
            definition(leader_worker_sets.API, "LeaderWorkerSet", "lws"),
            definition(TRAINER, "TrainJob"),
            definition(WRAPPERS, "Pipeline", "pl"),
            definition(WRAPPERS, "Stage"),
            definition(inference_pools.API_VERSION, "InferencePool", "infpool"),
        ):
            await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), made)
        user = User(home, capsys)
        await home.start(port=user.asker.port)
        yield user


async def test_a_leader_worker_set_is_summarized_under_all_its_names(user):
    group = {"size": 2, "workerTemplate": TEMPLATE}
    top = await user.create(leader_worker_sets.API, "LeaderWorkerSet", "llama", replicas=3, leaderWorkerTemplate=group)
    for replica, settled in enumerate(((1, 0), (2, 0), (2, 1))):
        for index in range(2):
            labels = {leader_worker_sets.NAME: "llama", leader_worker_sets.GROUP_INDEX: str(replica)}
            labels[leader_worker_sets.WORKER_INDEX] = str(index)
            await user.home.create(owner_objects.member(f"llama-{replica}" + "-1" * index, top, labels))
        await user.settles(*settled)
    expected = "LeaderWorkerSet", [("lws-llama-2", "Waiting"), ("lws-llama-0", "Running"), ("lws-llama-1", "Running")]
    api = "leaderworkerset.x-k8s.io"
    for kind in ("lws", "LWS", "LeaderWorkerSet", "leaderworkersets", f"lws.{api}", f"leaderworkersets.v1.{api}"):
        assert await user.gangs(f"{kind}/llama") == await user.gangs(f"{kind} llama") == expected
    assert await user.gangs("llama") == expected
    title, _, waiting, running, *rest = (await user.run("explain lws/llama")).splitlines()
    assert title == "LeaderWorkerSet default/llama has 3 groups of pods (gangs): 1 Waiting, 2 Running"
    assert waiting.split() == ["gang/lws-llama-2", "Waiting", "0/2", "16", "InsufficientGPUs"]
    assert any(line.startswith("  remedy:") for line in rest)
    assert "Running" in await user.run(f"explain {running.split()[0]}")
    assert "the cluster has no namespaced kind lws.apps" in await user.run("explain lws.apps/llama", 4)
    assert "LeaderWorkerSet default/llama" in await user.run("explain lws/lama", 4)
    assert "is on hold" in await user.run("hold lws llama")
    assert "no longer on hold" in await user.run(f"release leaderworkersets.v1.{api}/llama")
    assert "has priority -5" in await user.run("priority LWS llama -5")
    assert "its original priority" in await user.run("priority lws/llama --reset")
    await user.home.stop()
    assert [name for name, _ in (await user.gangs("lws/llama"))[1]] == [name for name, _ in expected[1]]


async def test_a_train_job_is_explained_and_gets_the_events_of_its_job_set(user):
    top = await user.create(TRAINER, "TrainJob", "tune")
    assert "TrainJob default/tune exists, but owns no unfinished pods" in await user.run("explain trainjob/tune", 4)
    job = owner_objects.replicated("node", 2)
    job["template"]["spec"]["template"] = TEMPLATE
    await user.create(jobsets.API, "JobSet", "train", top, suspend=True, replicatedJobs=[job])
    await user.home.until(lambda: _has(user.asker.ask("/explain/queue"), "waiting"))
    assert await user.gangs("trainjob/tune") == ("TrainJob", [("jobset-train", "Suspended")])
    train = paths.of(jobsets.API, "jobsets", "default", "train")
    await user.home.api.patch(train, {"spec": {"suspend": False}})
    await user.home.create(*(owner_objects.jobset_member("node", index) for index in range(2)))
    await user.settles(1, 0)
    for name in ("trainjob/tune", "trainjobs tune", "TrainJob.trainer.kubeflow.org/tune", "tune"):
        assert await user.gangs(name) == ("TrainJob", [("jobset-train", "Running")])

    async def has_event():
        events, _ = await user.home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return any(each["regarding"]["uid"] == top["uid"] and each["reason"] == "GangPlanned" for each in events)

    await user.home.until(has_event)
    for index in range(2):
        await user.home.api.delete(paths.of("v1", "pods", "default", f"train-node-0-{index}"), grace_s=0)
    await user.settles(0, 0)
    assert "JobSet default/train" in await user.run("explain trainjob/tune")


async def _has(answer, field):
    return bool((await answer)[field])


async def test_a_long_deployment_is_short_for_people_and_complete_for_programs(user):
    await user.deploy("chat", 60)
    await user.settles(4, 56)
    for name in ("deploy/chat", "deployments.apps chat", "chat", "replicaset/chat-abc"):
        assert [state for _, state in (await user.gangs(name))[1]] == ["Waiting"] * 56 + ["Running"] * 4
    lines = (await user.run("explain deployment/chat")).splitlines()
    assert lines[0] == "Deployment default/chat has 60 pods that start separately: 56 Waiting, 4 Running"
    assert len(lines) < 24 and "52 more not shown; to list all, use -o wide." in lines
    assert (await user.run("explain deployment/chat -o wide")).count("\npod/chat-abc-") == 60
    await user.create("apps/v1", "Deployment", "idle", replicas=0, template=TEMPLATE)
    assert "Deployment default/idle exists" in await user.run("explain deploy/idle", 4)


async def test_owner_references_lead_through_kinds_that_muster_does_not_know(user):
    top = await user.create(WRAPPERS, "Pipeline", "rag")
    for stage, replicas in (("embed", 4), ("rank", 1)):
        middle = await user.create(WRAPPERS, "Stage", f"rag-{stage}", top)
        low = await user.create("apps/v1", "StatefulSet", stage, middle, replicas=replicas, template=TEMPLATE)
        await user.home.create(*(owner_objects.member(f"{stage}-{n}", low, {}) for n in range(replicas)))
        await user.settles(4, int(stage == "rank"))
    kind, gangs = await user.gangs("pl/rag")
    assert (kind, len(gangs), gangs[0]) == ("Pipeline", 5, ("pod-rank-0", "Waiting"))
    assert await user.gangs("stage/rag-rank") == ("Stage", gangs[:1])


async def test_a_pool_stands_for_the_replicas_that_it_selects(user):
    for name, labels in (("chat", {well_known.TEMPLATE_HASH: "abc"}), ("empty", {"app": "none"})):
        await user.create(inference_pools.API_VERSION, "InferencePool", name, selector={"matchLabels": labels})
    await user.home.create(live.pod("outside"))
    await user.settles(1, 0)
    await user.deploy("chat", 4)
    await user.settles(4, 1)
    kind, replicas = await user.gangs("chat")
    assert (kind, len(replicas)) == ("Deployment", 4)
    for word in ("inferencepool", "infpool", "inferencepools.inference.networking.k8s.io"):
        assert await user.gangs(f"{word}/chat") == ("InferencePool", replicas)
    assert "default/empty exists, but no unfinished pod uses it" in await user.run("explain infpool/empty", 4)
    await user.home.stop()
    await user.create(inference_pools.API_VERSION, "InferencePool", "other", selector={"matchLabels": {"a": "b"}})
    await user.home.api.patch(paths.of("v1", "pods", "default", "outside"), {"metadata": {"labels": {"a": "b"}}})
    assert "InferencePool default/other is used by 1 pod: outside" in await user.run("explain infpool/other")


async def test_a_shared_claim_and_each_of_its_pods_show_its_devices(user):
    spec = live.template("any", 2)["spec"]["spec"]
    for name in ("common", "unused"):
        await user.create(paths.RESOURCE, "ResourceClaim", name, **spec)
    first, second = live.pod("first"), live.pod("second")
    for pod in (first, second):
        pod["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "common"}]
    await user.home.create(first)
    node = (await user.home.bound("first"))["first"]
    await user.home.create(second)

    async def is_ungated():
        return not (await user.home.pods())["second"]["spec"].get("schedulingGates")

    await user.home.until(is_ungated)
    await shared_claim_pods.bind(user.home, node, "second")
    await user.home.bound("second")
    claim = await user.home.api.get(paths.of(paths.RESOURCE, "resourceclaims", "default", "common"))
    held = [row["device"] for row in claim["status"]["allocation"]["devices"]["results"]]
    for name in ("pod/first", "pod/second", "resourceclaim/common"):
        report = await user.run(f"explain {name}")
        assert ", ".join(held) in report and "2 GPUs connected by NVLink" in report and "own links" not in report
        assert re.findall(r"\[(gpu-\d)", report) == sorted(held)
    assert report.startswith("ResourceClaim default/common is used by 2 pods: first, second\n")
    assert "default/unused exists, but no unfinished pod uses it" in await user.run("explain resourceclaim/unused", 4)
    assert "GPUs" not in await user.run("explain resourceclaimtemplate/one", 4)


async def test_namesakes_are_not_mixed_up(user):
    await user.deploy("web", 1)
    ordered = await user.create("apps/v1", "StatefulSet", "web", replicas=1, template=TEMPLATE)
    await user.home.create(owner_objects.member("web-0", ordered, {}))
    for name in ("a", "job-a"):  # The gang of the first has the name of the second.
        job = await user.create("batch/v1", "Job", name, parallelism=1, completions=1, template=TEMPLATE)
        await user.home.create(owner_objects.member(f"{name}-0", job, {}))
    await user.settles(4, 0)
    assert await user.gangs("sts/web") == ("StatefulSet", [("pod-web-0", "Running")])
    assert "deployment/web, statefulset/web" in await user.run("explain web", 1)
    [(first, _)], [(second, _)] = (await user.gangs("job/a"))[1], (await user.gangs("job/job-a"))[1]
    assert first != second and "job-a" in second
    assert "no namespaced kind job.example.com" in await user.run("explain job.example.com/a", 4)
    for name in ("pod.foo/web-0", "pods.apps/web-0", "deployment.foo/web", "statefulset.foo/web"):
        assert "no namespaced kind" in await user.run(f"explain {name}", 4)
    assert "kubectl muster topology --under n1" in await user.run("explain node/n1", 4)
    for words in ("explain job/a b", "explain job/", "explain /a", "explain job/..", "hold job a b", "priority job a"):
        assert "Usage" in await user.run(words, 2)


@pytest.mark.parametrize("name", ["member-0", "waiting"])
async def test_all_spellings_of_a_pod_give_one_report(user, name):
    await user.home.create(*(live.pod(f"member-{rank}", "all", 4, expected_seconds="7200") for rank in range(4)))
    await user.settles(1, 0)
    await user.home.create(live.pod("waiting"))
    await user.settles(1, 1)
    spellings = [f"{kind}{gap}{name}" for kind in ("pod", "po", "Pods", "pod.v1.") for gap in "/ "]
    spellings += [name, f"gang {name}", f"gang {name} --kind Pod", *["gang/pod-waiting"] * (name == "waiting")]
    for form in ("", "-o wide", "-o json"):
        reports = set()
        for each in spellings:
            text = await user.run(f"explain {each} {form}")
            reports.add(
                re.sub(r"\d", "", re.sub(r"(?m)^ *expected:.*\n", "", text))
                if form != "-o json"
                else str([*json.loads(text)])
            )
        assert len(reports) == 1, reports
    answer = json.loads(text)
    assert "no namespaced kind" in await user.run(f"explain pod.foo/{name}", 4)
    assert answer["name"] == name and answer["members"] and answer["gates"] == [names.GATE] * (name == "waiting")
    brief = await user.run(f"explain pod {name}")
    assert brief.startswith(f"pod default/{name}\n") and ("remedy:" in brief) is (name == "waiting")
