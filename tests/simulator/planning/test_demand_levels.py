"""A plan for growing demand has a purchase, a price and a curve for each level, and only one level is today's."""

import json
import re
from pathlib import Path

import pytest

from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET

PLAN = ("plan", "jobs.csv", "--fleet", "fleet.yaml", "--workers", 1, "--goal", "wait max < 1min", "--price", 2)


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Four jobs of a node each come at once, on two nodes."""
    monkeypatch.chdir(tmp_path)
    Path("jobs.csv").write_text("name,submit_s,duration_s,gpus\n" + "".join(f"j{n},0,3600,8\n" for n in range(4)))
    Path("fleet.yaml").write_text(FLEET)


def test_each_level_has_its_purchase_price_column_and_curve() -> None:
    code, out, err = command_line.call(
        *PLAN, "--grow", "hgx-h100", "--load", 1, "--load", 1.5, "--load", 2, "--out", "o"
    )
    assert code == 0, err
    result = json.loads(Path("o/result.json").read_text())
    assert [(each["load"], each["purchase"], each["cost_a_month"]) for each in result["demands"]] == [
        (load, {"hgx-h100": nodes}, nodes * 8 * 2 * 730) for load, nodes in ((1, 2), (1.5, 4), (2, 6))
    ]
    after = [result["cases"][each["case_after"]]["recorded"] for each in result["demands"]]
    assert [(each["goal: wait max"], each["GPU-hours"]) for each in after] == [(0, 32), (0, 48), (0, 64)]
    assert "wait max < 1min, at load 1.5: 4 more hgx-h100" in result["answers"]
    assert re.search(r"load 2 +6 hgx-h100 +48 +70\s080 +3 h +0 s", out)
    captions = re.findall(r"<figcaption>(.*?)</figcaption>", Path("o/report.html").read_text())
    assert captions[:3] == [f"Wait max by the size of the fleet, {name}" for name in ("today", "load 1.5", "load 2")]


def test_each_level_has_its_cheapest_mix() -> None:
    models = ("--grow", "hgx-h100", "--grow", "hgx-h200", "--price", "hgx-h200=1")
    result = json.loads(command_line.call(*PLAN, *models, "--load", 1, "--load", 2, "--json")[1])
    assert [each["purchase"] for each in result["demands"]] == [{"hgx-h200": 2}, {"hgx-h200": 6}]


@pytest.mark.parametrize(
    "options", [("--grow", "hgx-h100", "--outage", "rack-0@0s+1h"), ("--queue", "skip", "--queue", "fifo")]
)
def test_grown_demand_is_not_called_today(options: tuple[str, ...]) -> None:
    code, out, err = command_line.call(*PLAN, "--load", 1.5, *options)
    assert code == 0 and "load 1.5" in out, err
    assert "today" not in out.replace("Today's queue rule", "").lower()
