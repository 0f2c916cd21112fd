"""A reservation ends in a start, and its debt postpones the next one."""

import csv
import json
from pathlib import Path

import pytest

from tests.simulator import command_line
from tests.simulator.command_line import without_plots  # noqa: F401  a fixture
from tests.simulator.planning.small_fleet import FLEET

HOUR = 3600


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each hour, a job of one GPU declares 30 minutes and runs for 4.5 hours. Two gangs of an hour need both nodes."""
    monkeypatch.chdir(tmp_path)
    rows = [f"small{hour},{hour * HOUR},16200,1,1,1800" for hour in range(120)]
    rows += [f"{name},{hour * HOUR + 60},{HOUR},8,2,{HOUR}" for name, hour in (("large", 5), ("next", 40))]
    Path("jobs.csv").write_text("\n".join(["name,submit_s,duration_s,gpus,pods,expected_s", *rows]))
    Path("fleet.yaml").write_text(FLEET)


def waits_h(*flags: str) -> dict[str, float]:
    code, _, err = command_line.call("replay", "jobs.csv", "--fleet=fleet.yaml", "--out=out", *flags)
    assert code == 0, err
    return {
        row["name"]: float(row["wait_s"]) / HOUR
        for row in csv.DictReader(Path("out/jobs.csv").read_text().splitlines())
    }


@pytest.mark.regression
def test_backfill_that_overruns_does_not_prolong_a_drain_forever() -> None:
    """After the deadline, the predicted start is at most 4.5 hours away, and the last backfill runs for 4.5 more."""
    assert 24 < waits_h()["large"] <= 24 + 0.5 + 4.5 + 4.5


@pytest.mark.slow
def test_a_larger_idle_share_lets_the_next_drain_begin_sooner() -> None:
    default, unbounded = waits_h(), waits_h("--reservation-idle-percent=100")
    assert default["large"] == unbounded["large"] == unbounded["next"]
    # The first drain's idle GPUs postpone the second. Without its backfillers, that would be 32 hours.
    assert default["next"] - unbounded["next"] == pytest.approx(22)
    assert (
        json.loads(Path("out/result.json").read_text())["provenance"]["config"]["reservation_idle_percent"] == "100.0"
    )

    flags = ("--reservation-idle-percent=5", "--reservation-idle-percent=100", "--draws=0", "--workers=1", "--json")
    cases = json.loads(command_line.call("plan", "jobs.csv", "--fleet=fleet.yaml", *flags)[1])["cases"]
    for name, waits in (("today", default), ("idle 100 %", unbounded)):
        assert cases[name]["recorded"]["wait, mean"] / HOUR == pytest.approx(sum(waits.values()) / len(waits))
