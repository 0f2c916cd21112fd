"""Every job that finishes without Muster finishes with it, or its status has a true warning with a remedy.

A seed draws two zones of device plugin nodes or a pool at zero, up to four gangs, staged JobSets and sweeps with few
retries, and one or two drains or lost GPUs. The case runs twice on the mock cluster with default settings: in an
unmanaged namespace, and with gated pods in a managed one. kube-scheduler, the autoscaler and the Job and JobSet
controllers are models that share no logic with Muster. The webhook does not run, and run times are not compared.

A job that finishes only without Muster fails the test, with two exceptions:

- Its status has a specific warning with a remedy, and the test's own count confirms that its required zone is too
  small. An ordinary wait message is no warning.
- The faults alone took its retries, or left the whole cluster too small. A drain can hit other jobs in each run.

After 45 minutes without progress such jobs are deleted, and those that waited for their GPUs must then finish.
"""

import os
from dataclasses import replace

import pytest

from scheduler.controller.lifecycle.holds import early_leaders
from scheduler.core.gang.queries import longer_jobs
from scheduler.core.model import health_signals
from scheduler.inputs.workloads import independent_pods, replacements
from tests.scenarios.differential import cases, false_signals, runs
from tests.scenarios.differential.cases import IN_A_ZONE, Case, Fault, Workload
from tests.support.permissions import without_suspension  # noqa: F401  a fixture

IN_CI = (3, 9, 17, 29, 36)
SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(40)

pytestmark = pytest.mark.slow

CURES = {
    "moves respect retries": (
        Case("aabb", (Workload("w0", (2,), retries=1, topology=IN_A_ZONE),), (Fault("drain", "w0"),)),
        (replacements, "retry_limit"),
    ),
    "a sweep is no gang": (Case("a", (Workload("w0", (2,), completions=3),)), (independent_pods, "runs_in_waves")),
    "later stages request nodes": (
        Case("", (Workload("w0", (2, 1), topology=IN_A_ZONE),), limit=6),
        (early_leaders, "_early_request"),
    ),
}
"""A case for each of some cures, and the function without which Muster lacks that cure."""


def worse(case: Case) -> dict[str, runs.Outcome]:
    """Return the workloads that finish only in the unmanaged namespace, for no reason that their users can accept."""
    without, managed = runs.outcomes(case, managed=False), runs.outcomes(case, managed=True)
    finished = (name for name in without if without[name].end is runs.End.COMPLETED)
    return {name: managed[name] for name in finished if managed[name].end in (runs.End.FAILED, runs.End.HANGS)}


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=[pytest.mark.proof] * (seed in IN_CI)) for seed in SEEDS])
def test_no_job_of_a_random_case_fares_worse(seed):
    case = cases.of(seed)
    assert not worse(case), str(case)


@pytest.mark.usefixtures("without_suspension")
@pytest.mark.parametrize("seed", SEEDS[:12])
def test_no_job_fares_worse_if_evictions_use_retries(seed):
    assert not worse(cases.of(seed))


@pytest.mark.parametrize("seed", SEEDS[:12])
def test_no_job_fares_worse_for_being_resumable(monkeypatch, seed):
    if seed % 3 == 0:
        false_signals.draw(monkeypatch, seed)
    assert not worse(cases.with_resumable(seed))


@pytest.mark.parametrize("seed", SEEDS[:6])
def test_no_job_fares_worse_for_yielding_to_shorter_ones(monkeypatch, seed):
    monkeypatch.setattr(longer_jobs, "UNDISTURBED_S", 30.0)
    assert not worse(cases.with_declared_times(seed))


def harmed(case: Case) -> dict[str, runs.Outcome]:
    """Return the workloads that fail or hang under Muster, whatever would become of them without it."""
    managed = runs.outcomes(case, managed=True)
    return {name: each for name, each in managed.items() if each.end in (runs.End.FAILED, runs.End.HANGS)}


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.proof] * (seed in IN_CI[:2])) for seed in SEEDS]
)
def test_no_job_fails_or_hangs_because_a_node_dies(seed):
    case = cases.with_dead_nodes(seed)
    assert not harmed(case), str(case)


@pytest.mark.parametrize("has_policy", [True, False])
def test_a_dead_node_harms_a_job_without_consent(has_policy):
    workload = Workload("w0", (2,), retries=0, ignores_disruptions=has_policy)
    case = Case("aaa", (workload,), (Fault("dead node", "w0"),))
    assert harmed(case) and not harmed(replace(case, settings=cases.RECOVERING))


@pytest.mark.parametrize("cure", CURES)
@pytest.mark.usefixtures("without_suspension")
def test_the_comparison_notices_a_missing_cure(cure, monkeypatch):
    case, function = CURES[cure]
    assert not worse(case)
    monkeypatch.setattr(*function, lambda *_, **__: None)
    assert worse(case)


@pytest.mark.parametrize("seed", range(10))
def test_false_signals_harm_no_job(monkeypatch, seed):
    false_signals.draw(monkeypatch, seed)
    assert not worse(cases.of(seed))


@pytest.mark.parametrize(("conditions", "notices"), [(["a0"], []), ([], ["a0"])])
def test_the_comparison_notices_a_hint_that_closes_its_node(monkeypatch, conditions, notices):
    false_signals.add(monkeypatch, conditions.__contains__, notices.__contains__)
    case = Case("aaa", (Workload("w0", (3,)),))
    assert not worse(case)
    monkeypatch.setattr(health_signals, "BUILT_IN", health_signals.build_signal_action_table("strict"))
    assert worse(case)
