"""Without flags the commands replay a default installation, which does not know the future."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.gang import queue_config
from scheduler.core.placement import scoring_policies
from scheduler.inputs import policies
from simulator import defaults, demo
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Twice, two pods with many CPUs come before many small ones, which wait if those two share a node."""
    monkeypatch.chdir(tmp_path)
    day = [(0, 36_000, 100_000)] * 2 + [(3600, 3600, 16_000)] * 14
    rows = [f"j{n},{n // 16 * 86_400 + at + n},{lasts},1,{cpus}" for n, (at, lasts, cpus) in enumerate(day * 2)]
    Path("jobs.csv").write_text("\n".join(["name,submit_s,duration_s,gpus,cpu_milli", *rows]))
    Path("fleet.yaml").write_text(FLEET)


def result(command: str, *flags: str) -> dict[str, Any]:
    code, out, err = command_line.call(command, "jobs.csv", "--fleet=fleet.yaml", "--json", *flags)
    assert code == 0, err
    return json.loads(out)


def test_peers_keep_their_queue_and_policies_of_users_get_that_of_an_installation() -> None:
    peer = policies.load("kueue-tas-best-fit")
    copied = peer.model_copy(update={"metadata": scoring_policies.Metadata(name="mine")})
    skip = queue_config.QueueConfig(move_after_s=defaults.INSTALLED.move_after_s)
    for own in (policies.load("muster"), policies.load("preset:packing"), copied):
        assert defaults.queue(own) == defaults.INSTALLED == defaults.queue(peer, "quick")
        assert defaults.queue(own, "skip") == replace(skip, preempt=True, charge_blocked_gpus=True)
        assert defaults.queue(own, "backfill") == replace(skip, mode="backfill", evicts_resumable=False)
    assert defaults.queue(peer) == replace(skip, evicts_resumable=False)
    assert defaults.queue(copied, least_bandwidth=0).least_bandwidth == 0


@pytest.mark.regression
@pytest.mark.parametrize("command", ["replay", "plan"])
@pytest.mark.parametrize(
    ("flags", "preempts"),
    [("", True), ("--no-preempt", False), ("--policy=kueue", False), ("--policy=kueue --preempt", True)],
)
def test_muster_preempts_by_default_and_other_schedulers_only_on_request(command, flags, preempts) -> None:
    rows = "name,submit_s,duration_s,gpus,priority", "a,0,7200,8,0", "b,0,7200,8,0", "high,3600,0.001,8,1"
    Path("jobs.csv").write_text("\n".join(rows))
    if command == "plan":
        wait_s = result(command, *flags.split(), "--draws=0", "--workers=1")["cases"]["today"]["recorded"]["wait, mean"]
    else:
        wait_s = result(command, *flags.split(), "--runtime=none")["measures"]["wait, mean (s)"]
    assert wait_s == pytest.approx(0 if preempts else 1200, abs=1)


@pytest.mark.slow
def test_a_comparison_records_the_queue_of_each_policy() -> None:
    both = ("--policy=muster", "--policy=fgd", "--workers=1", "--head=2")
    assert result("compare", *both)["provenance"]["config"]["queue"] == "muster: quick, fgd: skip"
    assert result("compare", *both, "--queue=fifo")["provenance"]["config"]["queue"] == "fifo"


@pytest.mark.slow
@pytest.mark.regression
def test_later_jobs_change_no_earlier_decision() -> None:
    whole, logs = demo.build(40).scenario(policies.load("muster"), 0), ([], [])
    for made, log in zip((whole, replace(whole, trace=whole.trace.head(30))), logs, strict=True):
        running = made.replay(log.append)
        running.until_s = float(whole.trace.submit_s[30]) - 1e-3
        running.run()
    assert logs[0] == logs[1] and len(logs[0]) >= 30
    assert not whole.expected.items and running.machine.scoring.target.items
    assert result("explain", "--job=j1") == result("explain", "--job=j1", "--head=2")
    assert result("explain", "--job=j1", "--target=trace") != result(
        "explain", "--job=j1", "--head=2", "--target=trace"
    )


@pytest.mark.slow
@pytest.mark.regression
def test_a_plan_takes_each_source_of_the_mix_as_a_replay_does() -> None:
    flags = [f"--target={target}" for target in ("learned", "none", "trace", "jobs.csv")]
    planned = result("plan", *flags, "--draws=0", "--workers=1")["cases"]
    waits = [case["recorded"]["wait, mean"] for case in planned.values()]
    assert waits == pytest.approx([result("replay", flag)["measures"]["wait, mean (s)"] for flag in flags])
    assert waits[1] > waits[0] >= waits[2] == waits[3]
    assert result("plan", "--draws=0", "--workers=1")["cases"]["today"] == planned["today"]


@pytest.mark.slow
@pytest.mark.regression
def test_fragmentation_does_not_depend_on_what_a_policy_is_told() -> None:
    runs = [
        result("replay", "--policy=kueue-tas-best-fit", f"--target={each}") for each in ("learned", "none", "trace")
    ]
    [figure] = {run["measures"]["fragmentation (% of GPUs)"] for run in runs}
    assert figure > 0


def test_a_misspelled_target_is_refused_with_the_choices() -> None:
    code, _, err = command_line.call("plan", "jobs.csv", "--fleet=fleet.yaml", "--target=learnt")
    assert code == 2 and "give learned, trace, none or a trace file" in err
