"""Reservations and time limits in a replay."""

import json

from tests.simulator.command_line import (
    call,
    without_plots,  # noqa: F401  a fixture
)

WINDOW = """\
apiVersion: muster.dev/v1alpha1
kind: Reservation
metadata: {name: all}
spec: {maintenance: true, domains: [cluster], start: "2027-01-05T01:00:00Z", duration: 1h}
---
apiVersion: muster.dev/v1alpha1
kind: Reservation
metadata: {name: late}
spec: {tenant: a, gpus: 8, start: "2027-01-05T01:30:00Z", duration: 1h}
"""
JOBS = "name,submit_s,duration_s,expected_s,gpus\nshort,0,600,900,8\noverruns,1,5000,900,8\nlong,2,20000,20000,8\n"


def test_a_replay_follows_the_documents_of_the_live_scheduler(tmp_path):
    (tmp_path / "r.yaml").write_text(WINDOW)
    (tmp_path / "jobs.csv").write_text(JOBS)
    given = (
        "replay",
        tmp_path / "jobs.csv",
        "--fleet",
        "80x8",
        "--runtime",
        "none",
        "--reservations",
        tmp_path / "r.yaml",
    )
    code, _, said = call(*given)
    assert code == 2 and "add --trace-start" in said

    code, out, said = call(
        *given, "--trace-start", "2027-01-05", "--time-limit", "2h", "--json", "--out", tmp_path / "out"
    )
    assert code == 0 and "Reservation late is refused" in said, said
    assert json.loads(out)["evictions"] == {"NodesReserved": 1, "TimeLimitExceeded": 1}
    lines = map(json.loads, (tmp_path / "out/decisions.jsonl").read_text().splitlines())
    assert [(line["t"], line["effect"], line["gang"]) for line in lines if line["effect"] != "Wait"] == [
        (0, "Start", "short"),
        (1, "Start", "overruns"),
        (3600, "Evict", "overruns"),
        (7200, "Start", "overruns"),
        (7200, "Start", "long"),
        (14400, "Evict", "long"),
    ]
