"""The chart, the scheduler, the record of jobs and the simulator have one set of defaults."""

import json
import subprocess
from dataclasses import replace
from unittest import mock

import pytest
import yaml

from scheduler.core.gang import queue_config
from scheduler.inputs import policies
from scheduler.programs.observer import observer_config
from scheduler.programs.service import cli, config, queue_settings
from simulator import demo
from simulator.commands import inputs, plan, tune
from simulator.observed import replays
from tests.live import chart_sites, sites
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET
from tests.testbed import build
from tools import manifests

OF_THE_INSTALLATION = {"audit_mib", "audit_to_observer", "extender_weight"}
"""What the chart sets to fit its own volume, its observer and its own configuration of kube-scheduler."""


class Reached(BaseException):
    """Stops a command once it has chosen its settings."""


def parsed(command, deployment):
    """Return the values that a command of `muster-scheduler` gets from a Deployment."""
    flags = [each for each in chart_sites.flags(deployment) if each != command.name]
    return command.make_context(command.name, flags).params


def simulated(owner, name, *words):
    """Run a command of the simulator up to a function, and return the arguments of that call."""
    with mock.patch.object(owner, name, autospec=True, side_effect=Reached) as spy, pytest.raises(Reached):
        command_line.call(*words, "jobs.csv", "--fleet=fleet.yaml")
    return spy.call_args.args


def decisions(queue: queue_config.QueueConfig) -> queue_config.QueueConfig:
    """Leave out what needs real pods, or only produces Events."""
    return replace(queue, awaits_pods=False, reservation_s=0.0, offers=())


@pytest.mark.regression
def test_the_chart_the_scheduler_and_the_simulator_have_the_same_defaults(tmp_path, monkeypatch):
    """The plain manifests stand for the chart: another test checks that they are what it renders without values."""
    [deployment] = sites.manifest("deployment.yaml")
    plain, installed = config.Config(), config.Config(**parsed(cli.run, deployment))
    assert {name for name, value in installed if value != getattr(plain, name)} <= OF_THE_INSTALLATION
    assert (plain.preempt, plain.charge, plain.dead_node_after) == ("execute", "blocked", "30s")
    assert plain.force_delete == "safe"

    live = decisions(queue_settings.of(installed))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "jobs.csv").write_text("name,submit_s,duration_s,gpus\na,0,60,1\nb,5,60,1\n")
    (tmp_path / "fleet.yaml").write_text(FLEET)
    queues = {
        "replay": simulated(inputs.Inputs, "scenario", "replay"),
        "explain": simulated(inputs.Inputs, "scenario", "explain", "--job=a"),
        "compare": simulated(inputs.Inputs, "scenario", "compare", "--policy=muster", "--policy=kueue", "--workers=1"),
    }
    queues = {name: read.queue_of(policies.load(policies.DEFAULT)) for name, (read, *_) in queues.items()}
    queues["plan"] = simulated(plan._Planner, "prepare", "plan")[0].made[0].queue
    queues["tune"] = simulated(tune, "_prepare", "tune")[0].queue
    queues["demo"] = demo.build(10).scenario(policies.load(policies.DEFAULT), 0).queue
    queues["report"] = replace(replays.QUEUE, shrink=True)  # A record does not show how fast a shrunk job runs.
    assert queues == dict.fromkeys(queues, live)


def test_the_recommended_values_only_turn_the_driver_off():
    assert yaml.safe_load((manifests.CHART / "values-recommended.yaml").read_text()) == {"driver": {"enabled": False}}
    assert yaml.safe_load((manifests.CHART / "values.yaml").read_text())["driver"]["enabled"] is True


@pytest.mark.testbed
@pytest.mark.parametrize("settings", [{}, {"preempt": "offer"}, {"charge": "requested", "queue": "skip"}])
def test_the_record_states_the_settings_with_which_the_chart_runs_the_scheduler(settings):
    argv = [build.binary("helm"), "template", "muster", manifests.CHART, "--kube-version=v1.37.0", "--values=-"]
    text = subprocess.check_output(argv, input=json.dumps({"scheduler": {"settings": settings}}), text=True)
    made = {(item["kind"], item["metadata"]["name"]): item for item in yaml.load_all(text, yaml.CSafeLoader) if item}
    live = config.Config(**parsed(cli.run, made["Deployment", "muster-scheduler"]))
    [container] = made["Deployment", "muster-observer"]["spec"]["template"]["spec"]["containers"]
    [given] = (each.partition("=")[2] for each in container["args"] if each.startswith("--scheduler-settings="))
    stated = observer_config.Config(beside_scheduler=True, scheduler_settings=given).settings
    assert stated == {name: getattr(live, name) for name in ("preempt", "charge", *settings)}
