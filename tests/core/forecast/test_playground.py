"""The expected starts that a new user sees in the first minutes of the playground."""

import itertools
import time

import pytest

from scheduler.core.forecast import past_gangs
from scheduler.core.gang import decision_machine, events, queue_config
from scheduler.core.model import time_limits
from scheduler.core.placement import scoring_policies, scorings
from scheduler.programs.service.replica import forecast_workers
from tests.core.gang.tenants.teams import quota, tenant
from tests.core.placement import fleets
from tests.support.small_core import gang

pytestmark = pytest.mark.regression

HOUR, LOW = 3600.0, -5


def job(name, team, pods, expected_s, required="", priority=0):
    return gang(name, pods, 8, required, tenant=team, expected_s=expected_s, priority=priority, template=f"Job/{name}")


class Playground:
    """The workloads of `deploy/trial/playground`, on its four racks."""

    def __init__(self, notebook_s=0.0):
        paths = {f"r{rack}n{node}": ("b0", f"r{rack}") for rack in range(4) for node in range(4)}
        fleet = fleets.fleet(paths, {name: fleets.machine(name, 8, 64) for name in paths})
        policy = scoring_policies.ScoringPolicy(
            metadata=scoring_policies.Metadata(name="test"), spec=scoring_policies.Spec()
        )
        teams = [tenant(name, quota(gpus)) for name, gpus in (("vision", 48), ("speech", 48), ("serving", 24))]
        teams.append(tenant("notebooks", quota(8, borrow=0), times=time_limits.TimeLimits(limit_s=12 * HOUR)))
        config = queue_config.QueueConfig("quick", preempt=True, tenants=tuple(teams))
        self.machine = decision_machine.Machine(scorings.compile_scoring(policy, fleet), config)
        self.past = past_gangs.GangHistory(0.0)
        notebook = {"template": "Pod/notebook", "preemptible": False, "movable": False, "expected_s": notebook_s}
        for each in (
            *(gang(f"chat-{number}", 1, 4, tenant="serving", serves=True) for number in range(3)),
            gang("notebook", 1, 1, tenant="notebooks", **notebook),
            job("pretrain", "vision", 4, 2 * HOUR, "rack"),
            job("finetune", "speech", 4, 2700.0, "rack"),
            job("evaluate", "vision", 2, 1200.0),
            job("ablation", "vision", 4, HOUR, priority=LOW),
            job("rack-job", "vision", 4, 1800.0, "rack", LOW),
            job("distill", "vision", 6, 3 * HOUR, priority=LOW),
            job("large", "speech", 8, 4 * HOUR, priority=LOW),
            job("analysis", "notebooks", 1, 600.0),
        ):
            self.handle(events.GangSubmitted(each), 0)

    def handle(self, event, now):
        self.past.record_decision(event, self.machine.handle(event, now), now)

    def expected(self, now):
        return forecast_workers.looked(self.machine.copy(now), self.past)

    def first_minutes(self):
        """Yield the time and the forecasts before, during and after a job that reclaims GPUs for a minute."""
        yield 15, self.expected(15)
        self.handle(events.GangSubmitted(job("transcribe", "speech", 2, 60.0)), 60)
        yield 75, self.expected(75)
        self.handle(events.GangFinished("transcribe"), 125)
        yield 135, self.expected(135)
        yield 240, self.expected(240)


def test_no_start_is_expected_behind_a_notebook_whose_run_time_is_guessed_from_another_team():
    for _, expected in Playground().first_minutes():
        assert "analysis" not in expected and {"large", "distill"} <= expected.keys()


def test_a_start_is_expected_behind_a_notebook_that_declares_its_run_time():
    assert 1.5 * HOUR < Playground(notebook_s=2 * HOUR).expected(15)["analysis"].median < 3 * HOUR


def test_no_start_is_expected_behind_a_job_of_a_team_without_history():
    playground = Playground(notebook_s=2 * HOUR)
    playground.handle(events.GangFinished("evaluate"), 60)
    playground.handle(events.GangCancelled("analysis"), 60)
    playground.handle(events.GangCancelled("notebook"), 60)
    for name, expected_s in (("first", 0.0), ("second", 600.0)):
        playground.handle(events.GangSubmitted(job(name, "notebooks", 1, expected_s)), 60)
    assert "first" in playground.machine.placed_gangs and "second" not in playground.expected(75)


def test_an_expected_start_does_not_jump_with_the_load_of_the_machine(monkeypatch):
    """In the busy second forecast, each reading of the wall clock is a tenth of a second after the last."""
    playground = Playground()
    monkeypatch.setattr(time, "process_time", lambda: 0.0)
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    idle = playground.expected(15)
    monkeypatch.setattr(time, "monotonic", itertools.count(step=0.1).__next__)
    assert playground.expected(15) == idle
