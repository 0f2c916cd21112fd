"""A fault trace is read, laid over a fleet, and replayed."""

import json
import math

import pytest

from scheduler.core.gang import events
from simulator import faults, recorded_faults, replay, settings
from simulator.trace import jobs, traces
from tests.support import small_core

DAY = recorded_faults.DAY_S


def written(folder, *rows):
    path = folder / "outages.json"
    path.write_text(
        json.dumps([{"node_id": node, "event_time": day, "event_type": f"fault_{kind}"} for node, day, kind in rows])
    )
    return path


def test_faults_may_overlap_have_no_length_or_never_end(tmp_path):
    rows = ("b", 3, "end"), ("b", 3, "start"), ("a", 1, "start"), ("a", 2, "start"), ("a", 4, "end")
    read = settings.broken(written(tmp_path, *rows)).recorded
    assert [(each.node, each.start_s / DAY, each.end_s / DAY) for each in read] == [
        ("a", 1, 4),
        ("a", 2, math.inf),
        ("b", 3, 3),
    ]


@pytest.mark.parametrize(
    ("row", "words"),
    [(("a", 1, "end"), "has not started"), (("a", 1.7e9, "start"), "write days"), (("a", 1, "begin"), "event_type")],
)
def test_a_wrong_event_is_refused(tmp_path, row, words):
    with pytest.raises(jobs.TraceError, match=words):
        recorded_faults.read(written(tmp_path, row))


@pytest.mark.parametrize(("size", "failing"), [(0, 1), (6, 1), (2, 3)])
def test_a_fleet_of_another_size_fails_at_the_recorded_rate(size, failing):
    broken = faults.Faults(recorded=(faults.Outage(5, 5, "unknown"),), recorded_nodes=size)
    (start, down), (end, _) = faults.recorded(small_core.compiled().topology, broken, 100, seed=0)
    assert 105 == start < end and sum(isinstance(event, events.NodeFailed) for event in down.events) == failing


@pytest.mark.parametrize(("health", "starts"), [("true", 1), ("false", 2)])
def test_node_health_spares_a_job_the_second_failure(tmp_path, health, starts):
    written(tmp_path, *(("r0n0", day, kind) for day, kind in ((1, "start"), (2, "end"), (4, "start"), (5, "end"))))
    document, table = tmp_path / "faults.yaml", tmp_path / "jobs.csv"
    document.write_text(
        f"apiVersion: muster.dev/v1alpha1\nkind: Faults\nspec: {{recorded: outages.json, nodeHealth: {health}}}"
    )
    table.write_text("name,submit_s,duration_s,gpus\na,0,1,1\nb,260000,200000,1\n")
    outcome = replay.Replay(
        traces.read(table), small_core.compiled(), broken=settings.broken(document), validate=True
    ).run()
    assert outcome.jobs.starts[1] == starts
