"""Jobs run as a replay's own costs and speeds say, and the model of Kueue is set up as its users would."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scoring_policies
from scheduler.core.placement.pricing import targets
from scheduler.inputs import policies
from simulator import kernel, metrics, scenario
from simulator.collectives import runtimes, speeds
from simulator.fleet import build
from simulator.planning import cases, machine_terms
from simulator.trace import jobs, synthetic, traces, workloads
from simulator.trace.formats import muster_columns
from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture

H100, A100, TRAY = "hgx-h100", "dgx-a100", "gb200-nvl72"


def racks(*machines: str, size: int = 2) -> fabrics.Fabric:
    """Return a rack of each machine model, two to a block. In the order of their names, the nodes alternate racks."""
    rack = {f"n{node}{number}": number for number in range(len(machines)) for node in range(size)}
    nodes = {name: catalog.build_node_of_model(machines[number], name) for name, number in rack.items()}
    nodes |= {name: build.in_nvlink_domain(own, f"r{rack[name]}") for name, own in nodes.items() if own.machine == TRAY}
    return fabrics.build_from_domain_paths(
        nodes, {name: (f"b{n // 2}", f"r{n}") for name, n in rack.items()}, ("block", "rack")
    )


def made(fleet: fabrics.Fabric, *gpus: int, policy: str = "dra-first-fit", **fields) -> scenario.Scenario:
    """Return jobs of 1,000 s that arrive together."""
    shapes = [synthetic.job_shape(workloads.JobClass(name="job", gpus=count, **fields)) for count in gpus]
    rows = np.arange(len(gpus))
    trace = jobs.build("t", shapes, names=rows.astype(str), submit_s=0 * rows, duration_s=1000 + 0 * rows, shape=rows)
    return scenario.Scenario(trace, fleet, policies.load(policy), targets.TargetWorkload(()))


@pytest.mark.parametrize("runtime", ["none", "collectives"])
@pytest.mark.parametrize(
    ("gpus", "run_s"), [((16,), 1000), ((8, 16), 1100), ((24, 16), 1650), ((24,), 1000), ((16, 24), 1500)]
)
def test_a_gang_pays_once_for_the_dearest_crossing_that_it_could_avoid(runtime: str, gpus, run_s: int) -> None:
    true = {"crossing_costs": (("block", 650), ("rack", 100)), "runtime": runtimes.by_name(runtime)}
    outcome = replace(made(racks(H100, H100, H100), *gpus), **true).replay().run()
    assert outcome.jobs.run_s[-1] == pytest.approx(run_s)
    assert metrics.split(outcome)[-1] == (run_s > 1000)


def test_a_stated_cost_replaces_the_predicted_one_of_leaving_an_nvlink_domain() -> None:
    split = replace(made(racks(TRAY, TRAY), 4, 8, gpus_per_pod=4), runtime=runtimes.by_name("collectives", TRAY))
    assert split.replay().run().jobs.run_s[1] > 1100
    assert replace(split, crossing_costs=(("rack", 20),)).replay().run().jobs.run_s[1] == pytest.approx(1020)


def test_a_job_that_does_not_communicate_pays_nothing_and_its_trace_says_so(tmp_path: Path) -> None:
    quiet = made(racks("l40s-8", "l40s-8"), 8, 16, communicates=False)
    trace = traces.read(muster_columns.write(quiet.trace, tmp_path / "jobs.csv"))
    quiet = replace(quiet, trace=trace, crossing_costs=(("rack", 500),), runtime=runtimes.by_name("collectives"))
    outcome = quiet.replay().run()
    assert outcome.jobs.run_s.tolist() == [1000, 1000] and not metrics.split(outcome).any()


@pytest.mark.slow
@pytest.mark.skipif(not kernel.AVAILABLE, reason="needs numba")
@pytest.mark.parametrize(("policy", "other"), [("dra-first-fit", A100), ("muster", "l40s-8"), ("kueue", H100)])
def test_compiled_code_charges_the_same(policy: str, other: str) -> None:
    gpus = np.random.default_rng(1).choice([1, 8, 12, 16, 17, 32], 80).tolist()
    both = replace(
        made(racks(H100, other, other, H100, size=3), *gpus, policy=policy),
        crossing_costs=(("block", 650), ("rack", 100)),
        runtime=runtimes.by_name("collectives"),
        speeds=speeds.Speeds({A100: 0.5}),
        seed=1,
    )
    fast, slow = scenario.run_compiled(both).outcome, both.replay().run()
    assert fast.jobs.end_s.tolist() == slow.jobs.end_s.tolist() and metrics.split(fast).any()


def test_kueue_takes_the_fastest_flavor_that_holds_a_pod_set_and_mixes_only_if_none_can() -> None:
    peer = replace(made(racks(A100, H100, size=3), 1, 16, 16, 16, 40, policy="kueue"), speeds=speeds.Speeds({H100: 2}))
    assert peer.replay().run().jobs.run_s.tolist() == [500, 500, 1000, 500, 1000]
    assert made(peer.fleet, 16, 16, 16, policy="kueue").replay().run().jobs.wait_s.tolist() == [0, 0, 1000]
    assert scenario.compiled_refusal(peer)


@pytest.mark.parametrize("gpus", [(8, 8, 16), (8, 16)])
def test_kueue_breaks_ties_by_path_and_prefers_a_rack(gpus) -> None:
    runs = (made(racks(H100, H100), *gpus, policy=name).replay().run() for name in ("kueue", "kueue-tas-best-fit"))
    assert list(map(metrics.split_share, runs)) == [0, 1]


def test_the_configured_kueue_gives_only_jobs_of_one_gpu_the_slowest_flavor() -> None:
    peer = replace(made(racks(A100, H100), 1, 2, policy="kueue-configured"), speeds=speeds.Speeds({H100: 2}))
    assert peer.replay().run().jobs.run_s.tolist() == [1000, 500]


@pytest.mark.parametrize(
    ("policy", "gpus", "wait_s"),
    [("kueue", (16, 16, 16), 0), ("kueue-configured", (16, 16, 16), 1000), ("kueue-configured", (16, 32), 0)],
)
def test_the_configured_kueue_requires_a_rack_if_one_can_hold_the_gang(policy: str, gpus, wait_s: int) -> None:
    assert made(racks(H100, H100, size=3), *gpus, policy=policy).replay().run().jobs.start_s[-1] == wait_s


def declaring(hours: list[float], priorities: list[int]) -> scenario.Scenario:
    """Return jobs that each need the one node under the configured Kueue, and arrive a second apart."""
    peer = made(racks(H100, size=1), *[8] * len(hours), policy="kueue-configured")
    columns = {"expected_s": 3600.0 * np.array(hours), "priority": np.array(priorities, dtype=np.int32)}
    return replace(peer, trace=replace(peer.trace, submit_s=np.arange(len(hours), dtype=float), **columns))


def test_the_configured_kueue_orders_each_priority_by_the_class_of_the_declared_run_time() -> None:
    peer = declaring([9, 0, 9, 7, 2, 0.5, 9, 0.1], [0, 0, 0, 0, 0, 0, 2_000_000_000, -1])
    outcomes = [peer.replay().run(), *([scenario.run_compiled(peer).outcome] if kernel.AVAILABLE else [])]
    assert {tuple(np.argsort(each.jobs.start_s).tolist()) for each in outcomes} == {(0, 6, 5, 3, 4, 1, 2, 7)}


def test_the_classes_of_the_configured_kueue_preempt_nobody() -> None:
    peer = declaring([9, 0.5], [0, 0])
    assert replace(peer, queue=replace(peer.queue, preempt=True)).replay().run().jobs.starts.tolist() == [1, 1]


@pytest.mark.parametrize("fast", [A100, H100])
def test_the_speeds_of_a_plan_reach_the_scoring(fast: str) -> None:
    one = made(racks(A100, H100), 1, policy="muster")
    case = cases.Case("today", one.trace, one.fleet, one.policy, terms=machine_terms.Terms(speeds.Speeds({fast: 4})))
    stated = cases.Ready(case).scored.policy.spec.run_time.gpu_speeds
    assert stated.pop(catalog.build_node_of_model(fast, "n").gpus[0].model.name) == 4 * stated.popitem()[1]


def test_recorded_run_times_are_those_of_the_most_common_model_in_any_unit() -> None:
    two = made(racks(H100, A100, A100), 16, 16)
    stated = speeds.of_policy(scoring_policies.RunTime(gpuSpeeds={"H100": 900, "A100": 450}), two.fleet)
    assert replace(two, speeds=stated).replay().run().jobs.run_s.tolist() == [500, 1000]


def test_what_one_policy_states_is_true_for_all_of_a_comparison(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    head = "apiVersion: muster.dev/v1alpha1\nmetadata: {name: own}\nkind: "
    domains = "[{name: r, level: rack, count: 2, nodes: [{machine: hgx-h100, count: 2}]}]"
    Path("fleet.yaml").write_text(f"{head}Fleet\nspec: {{levels: [rack], domains: {domains}}}")
    Path("own.yaml").write_text(head + "ScoringPolicy\nspec: {runTime: {crossingPercent: {rack: 50, blok: 90}}}")
    Path("jobs.csv").write_text("name,submit_s,duration_s,pods,gpus\na,0,1000,1,8\nb,0,1000,2,8\n")
    flags = ("--fleet=fleet.yaml", "--policy=dra-first-fit", "--policy=own.yaml", "--workers=1", "--json")
    code, out, err = command_line.call("compare", "jobs.csv", *flags)
    assert code == 0 and "no level blok; it has rack, node" in err, err
    assert [own[0]["makespan (s)"] for own in json.loads(out)["samples"].values()] == [1500, 1000]
