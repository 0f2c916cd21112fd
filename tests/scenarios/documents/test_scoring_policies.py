"""Who gets which policy, where that is said, and what is seen of a policy before it is applied."""

import asyncio
import json

import msgspec
import pytest
import yaml

from scheduler.common import bad_input
from scheduler.common.apiserver import readable_namespaces
from scheduler.common.http import problems
from scheduler.core.model import names
from scheduler.endpoints import explain_routes
from scheduler.inputs.policies import presets
from scheduler.programs.service import explanation
from scheduler.record import journals, replays
from tests.scenarios.documents.policy_objects import POLICIES, SPREAD, apply, nodes_of_three
from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture
from tests.support import live, mock_clusters, scenarios

THREE = "hgx-h100=3"
EXPECTING = {"expectedPods": [{"count": 1, "gpus": 1, "cpuMilli": 16_000}]}


def document(name, spec):
    return {"apiVersion": names.API_VERSION, "kind": "ScoringPolicy", "metadata": {"name": name}, "spec": spec}


async def pair(cluster, name, **notes):
    """Start a gang of two pods, and return its status."""
    for rank in range(2):
        scenarios.make_owned_pod(cluster, f"{name}-{rank}", 2, 1, {}, **notes)
    await asyncio.sleep(5)
    return cluster.store.get(mock_clusters.RECORDS, "default", f"gang-{name}")["status"]


def test_a_workload_goes_before_its_tenant_and_the_tenant_before_the_cluster(tmp_path, monkeypatch):
    async def play(cluster):
        await apply(cluster, "wide", SPREAD | {"appliesTo": {"tenants": ["web"]}})
        assert (await nodes_of_three(cluster, "web"), await nodes_of_three(cluster, "ml")) == (3, 1)
        assert scenarios.last_event(cluster, "pod0-0", "GangPlanned").endswith("; scored by the policy wide")

        assert (await pair(cluster, "a"))["policy"] == "muster"
        await apply(cluster, "all", {"appliesTo": {"cluster": True}})
        assert (await pair(cluster, "b"))["policy"] == "all"
        await apply(cluster, "ours", {"preset": "packing", "appliesTo": {"tenants": ["default"]}})
        assert (await pair(cluster, "c"))["policy"] == "ours"
        assert (await pair(cluster, "d", scoring_policy="wide"))["policy"] == "wide"
        assert (await pair(cluster, "e", scoring_policy="wider"))["policy"] == "ours"
        assert any(
            "ours, because no ScoringPolicy wider is in force" in each["message"] for each in cluster.of("events")
        )

        cluster.patch("nodes", scenarios.nodes(cluster)[0], {"metadata": {"labels": {"muster.dev/rack": "r0"}}})
        assert await nodes_of_three(cluster, "web") > 1, "the policies outlast a change of the topology"
        folder = tmp_path / "log"
        lines = [json.loads(line) for line in journals.lines(folder, journals.terms(folder)[-1])][1:]
        starts = {each["gang"]: each["placement"] for line in lines for each in line["effects"] if "placement" in each}
        assert [starts[f"default/gang-{name}"]["policy"] for name in "abcd"] == ["muster", "all", "ours", "wide"]
        assert replays.replay(folder).difference is None

        cluster.delete(POLICIES, "wide")
        await cluster.restart()
        assert cluster.store.get(mock_clusters.RECORDS, "default", "gang-d")["status"]["policy"] == "wide"

    scenarios.run(tmp_path, monkeypatch, play, THREE, audit_folder=str(tmp_path / "log"))


def test_the_example_applies_to_the_tenants_below_the_one_that_it_lists(tmp_path, monkeypatch):
    async def play(cluster):
        for item in yaml.safe_load_all((live.CRD.parent / "examples/scoring-policy.yaml").read_text()):
            await apply(cluster, item["metadata"]["name"], item["spec"])
        assert (await pair(cluster, "a"))["policy"] == "tight"
        for name, spec in (("research", {"quotas": [{"nominal": 8}]}), ("default", {"parent": "research"})):
            cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        assert (await pair(cluster, "b"))["policy"] == "fast-links"

    scenarios.run(tmp_path, monkeypatch, play)


async def alone(cluster, name, gpus, cpus):
    """Start a standalone pod, and return its node."""
    pod = live.pod(name, claim=f"gpus-{gpus}")
    pod["spec"]["containers"][0].setdefault("resources", {})["requests"] = {"cpu": str(cpus)}
    cluster.create("pods", pod)
    await asyncio.sleep(4)
    return scenarios.node_of(cluster, name)


@pytest.mark.parametrize(
    ("spec", "together"),
    [
        ({}, False),
        ({"expectedPods": [{"count": 1, "gpus": 1}]}, True),
        (EXPECTING, False),
        (EXPECTING | {"pods": {"weights": {"stranded": 0, "fragmentation": 0}}}, True),
    ],
)
def test_expected_pods_let_weights_keep_the_cpus_of_free_gpus(tmp_path, monkeypatch, spec, together):
    async def play(cluster):
        await apply(cluster, "all", spec | {"appliesTo": {"cluster": True}})
        await apply(cluster, "ours", {"pods": spec.get("pods", {}), "appliesTo": {"tenants": ["default"]}})
        cluster.patch("nodes", scenarios.nodes(cluster)[0], {"metadata": {"labels": {"muster.dev/rack": "r0"}}})
        first, second = [await alone(cluster, name, 1, 90) for name in "ab"]
        assert first and second and (first == second) is together

        cluster.delete(POLICIES, "all")
        await asyncio.sleep(2)
        assert scenarios.machine(cluster).scoring.tables.whole.cpu.tolist() == [90_000], "the learned mix applies"
        assert await alone(cluster, "c", 1, 10) and replays.replay(tmp_path / "log").difference is None

    scenarios.run(tmp_path, monkeypatch, play, THREE, audit_folder=str(tmp_path / "log"))


@pytest.mark.parametrize("driver", ["", "@device-plugin"])
def test_standalone_pods_spare_needed_trays_under_every_preset(tmp_path, monkeypatch, driver):
    expected = [{"count": 1, "gpus": 4, "gpuModels": ["GB200-186GB"]}]

    async def play(cluster):
        for preset in presets.SPECS:
            await apply(cluster, "all", {"preset": preset, "expectedPods": expected, "appliesTo": {"cluster": True}})
            cluster.submit(mock_clusters.Gang(preset, "bare", 1, 2, resource=mock_clusters.GPU if driver else ""))
            await asyncio.sleep(4)
            [node] = scenarios.nodes_of(cluster, preset)
            fleet = scenarios.machine(cluster).scoring.topology
            assert fleet.gpus[fleet.row[node]] == 8, preset

    scenarios.run(tmp_path, monkeypatch, play, f"gb200-nvl72=2,hgx-h100=1{driver}")


def test_pods_leave_the_gpu_model_that_expected_pods_need(tmp_path, monkeypatch):
    async def play(cluster):
        for model in ("H100-SXM5-80GB", "A100-SXM4-80GB"):
            expected = [{"count": 1, "gpus": 1, "gpuModels": [model]}]
            await apply(cluster, "all", {"expectedPods": expected, "appliesTo": {"cluster": True}})
            cluster.submit(mock_clusters.Gang(model.lower(), "bare", 1, 1, resource=mock_clusters.GPU))
            await asyncio.sleep(4)
            [node] = scenarios.nodes_of(cluster, model.lower())
            fleet = scenarios.machine(cluster).scoring.topology
            assert model not in fleet.nodes[fleet.row[node]].gpus[0].model.name

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1,dgx-a100=1@device-plugin")


async def ask(cluster, path, *items, **more):
    scheduler = cluster.home.scheduler
    explainer = explanation.Explainer("test", scheduler.present, scheduler.decisions, scheduler.past)
    [question] = (each for each in explainer.questions() if each.path == path)
    words, body = {"namespace": "default"}, yaml.safe_dump_all(items).encode()
    return msgspec.to_builtins(await question.ask(explain_routes.ExplainRequest(words, {"priority": 0}, body, **more)))


async def three_small_and_a_large_one(cluster):
    """Packed, the small ones leave two whole nodes for the large one; spread, it has to wait."""
    for gang in (
        *(mock_clusters.Gang(f"small{n}", "bare", 1, 1) for n in range(3)),
        mock_clusters.Gang("large", "bare", 2, 8),
    ):
        cluster.submit(gang)
        await asyncio.sleep(5)


def test_whatif_compares_the_gangs_of_now_and_changes_nothing(tmp_path, monkeypatch):
    async def play(cluster):
        await three_small_and_a_large_one(cluster)
        version = scenarios.machine(cluster).snapshot.version
        same = await ask(cluster, "/explain/policy", document("same", {"preset": "default"}))
        assert (same["gangs"], same["differences"]) == (4, []) and same["before"] == same["after"]

        wide = await ask(cluster, "/explain/policy", document("wide", SPREAD))
        assert (wide["tried"], wide["elsewhere"]) == ("wide for the cluster", 3)
        large = wide["differences"][0]
        assert (large["gang"], large["before"]["waitS"], large["after"]["policy"]) == ("default/gang-large", 0, "wide")
        assert wide["after"]["longestWaitS"] == large["after"]["waitS"] > 0
        assert wide["after"]["strandedGpus"] > wide["before"]["strandedGpus"] > 0

        others = await ask(cluster, "/explain/policy", document("wide", SPREAD | {"appliesTo": {"tenants": ["web"]}}))
        assert (others["tried"], others["differences"]) == ("wide for tenant web", [])
        assert scenarios.machine(cluster).snapshot.version == version

        with pytest.raises(bad_input.BadInput, match=r"line \d+, field spec\.preset"):
            await ask(cluster, "/explain/policy", document("wide", {"preset": "wide"}))
        limited = readable_namespaces.ReadableNamespaces(only_default)
        with pytest.raises(problems.Forbidden):
            await ask(cluster, "/explain/policy", document("wide", SPREAD), readable=limited)

    scenarios.run(tmp_path, monkeypatch, play, THREE)


def test_a_preview_shows_what_a_wait_for_one_rack_gains(tmp_path, monkeypatch):
    """Each rack has one free node for 20 minutes. A job of ten hours that takes both runs 25 % longer."""

    async def play(cluster):
        for number, name in enumerate(scenarios.nodes(cluster)):
            cluster.patch("nodes", name, {"metadata": {"labels": {"muster.dev/rack": f"r{number // 3}"}}})
        await asyncio.sleep(5)
        for name, seconds, level in (("a", "20m", "rack"), ("b", "20m", "rack"), ("split", "10h", "")):
            notes = {"expected_seconds": seconds} | ({"required_level": level} if level else {})
            for rank in range(2):
                scenarios.make_owned_pod(cluster, f"{name}-{rank}", 2, 8, {}, **notes)
            await asyncio.sleep(5)
        costs = document("tight", {"preset": "packing", "runTime": {"crossingPercent": {"rack": 25}}})
        found = await ask(cluster, "/explain/policy", costs)
        [split] = (each for each in found["differences"] if each["gang"] == "default/gang-split")
        assert (split["before"]["waitS"], split["after"]["waitS"]) == pytest.approx((0, 1200), abs=30)
        ends = split["before"]["completionS"], split["after"]["completionS"]
        assert ends == pytest.approx((45_000, 37_200), abs=30)
        assert found["before"]["meanCompletionS"] - found["after"]["meanCompletionS"] == pytest.approx(2600, abs=30)
        assert found["before"]["gpuHours"] - found["after"]["gpuHours"] == pytest.approx(40, abs=0.1)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


async def only_default(namespaces):
    return frozenset(namespaces) & {"default"}


def test_a_manifest_and_a_forecast_go_by_the_policy_that_would_apply(tmp_path, monkeypatch):
    async def play(cluster):
        async def tried(*more, **notes):
            pod = {"apiVersion": "v1", "kind": "Pod", **live.pod("new", claim="gpus-1")}
            pod["metadata"]["annotations"] = notes
            [gang] = (await ask(cluster, "/explain/whatif", pod, *more))["gangs"]
            return gang["policy"], gang["members"][0]["node"] in scenarios.nodes_of(cluster, "first")

        cluster.submit(mock_clusters.Gang("first", "bare", 1, 1))
        await apply(cluster, "wide", SPREAD)
        await asyncio.sleep(3)
        assert await tried() == ("muster", True)
        assert await tried(**{names.SCORING_POLICY: "wide"}) == ("wide", False)
        assert await tried(document("next", SPREAD)) == ("next", False)
        assert await tried() == ("muster", True)
        assert scenarios.machine(cluster).copy().scoring.assignment.named.keys() == {"wide"}

    scenarios.run(tmp_path, monkeypatch, play, THREE)


def test_a_log_is_replayed_under_another_policy(tmp_path, monkeypatch):
    folder, file = tmp_path / "log", tmp_path / "wide.yaml"

    async def play(cluster):
        await three_small_and_a_large_one(cluster)
        for name in ("small1", "small2", "large"):
            await asyncio.sleep(100)
            for pod in cluster.pods(name):
                cluster.delete("pods", pod["metadata"]["name"], grace_s=0)
        await asyncio.sleep(300)
        await apply(cluster, "later", {"appliesTo": {"cluster": True}})
        cluster.submit(mock_clusters.Gang("last", "bare", 1, 1))
        await asyncio.sleep(5)

    scenarios.run(tmp_path, monkeypatch, play, THREE, audit_folder=str(folder))
    file.write_text(yaml.safe_dump(document("wide", SPREAD)))

    code, out, _ = command_line.call("replay", "--audit", folder, "--policy", "muster", "--json")
    same = json.loads(out)
    assert (code, same["gangs"], same["differences"], same["before"]["longest_wait_s"]) == (0, 5, [], 0)

    wide = json.loads(command_line.call("replay", "--json", "--policy", file, "--audit", folder)[1])
    assert [each["gang"].partition("-")[2][:5] for each in wide["differences"]] == ["large", "small", "small", "last-"]
    assert 200 <= wide["differences"][0]["after"]["wait_s"] <= 215, "until both small ones have ended"
    assert wide["after"]["stranded_gpus"] > wide["before"]["stranded_gpus"]

    code, out, err = command_line.call("replay", "--audit", folder, "--policy", file, "--seed", 1)
    assert code == 0 and "tried: wide for the cluster" in out and "default/gang-large" in out
    assert "ignored: --seed 1" in err
    file.write_text(yaml.safe_dump(document("wide", {"pod": {}})))
    code, _, err = command_line.call("replay", "--audit", folder, "--policy", file)
    assert code == 2 and "field spec.pod: unknown field" in err
