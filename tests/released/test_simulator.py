"""Traces and results of the released simulator, read and made again."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

import polars as pl
import pytest

from scheduler.gang import queue_config
from simulator import cli
from simulator.trace import traces
from tests.released import stored

FILES = stored.RELEASE / "simulator"
DOCUMENTS = stored.RELEASE / "documents"
OPTIONS = ("--load", "40", "--queue", "easy", "--preempt")
CORRECTED = {"jobs": ["gpus", "waited_for_words", "blocked_by_words"], "series": ["up_gpus"]}
"""Columns that were wrong: 0.1.0 counted a MIG partition as a whole GPU, also in its sentences about quotas, and the GPUs
in service before all failures and repairs of a moment had happened."""

MEASURES = ["effective training time (%)", "fragmentation (% of GPUs)", "goodput (%)", "utilisation (%)"]
"""Measures that were wrong: the first and goodput weigh jobs by GPUs; fragmentation, goodput and utilisation came from samples
of which one stood for all that followed a burst."""


def test_traces_in_our_own_columns_hold_the_same_jobs() -> None:
    text, binary = traces.read(FILES / "jobs.csv"), traces.read(FILES / "jobs.parquet")
    assert len(text) == 120 and text.names.tolist() == binary.names.tolist() and text.shapes == binary.shapes
    roles = traces.read(FILES / "roles.csv")
    gangs = {str(roles.names[row]): roles.gang(row) for row in range(len(roles))}
    assert {name: gang.size for name, gang in gangs.items()} == {"slice": 1, "train": 4, "mixed": 9}
    assert gangs["slice"].roles[0].request.mig == "1g.10gb"
    assert gangs["mixed"].roles[1].segment is not None and gangs["train"].priority == 10


@dataclass(frozen=True, slots=True)
class Edition4(queue_config.QueueConfig):
    """The last rules by which no gang leaves for a more important one of its tenant because of quota alone."""

    edition: int = 4


def comparable(decisions: str) -> list[str]:
    """Return decisions without the start of sentences about quotas: 0.1.0 had other words there, and other amounts for MIG."""
    return re.sub(r"(TenantQuotaExceeded): [^(\n]*\(uses [\d.]+ of", r"\1 (uses of", decisions).splitlines()


def test_a_replay_makes_the_same_decisions_and_the_same_tables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue_config, "QueueConfig", Edition4)
    documents = ("--fleet", DOCUMENTS / "fleet.yaml", "--quota", DOCUMENTS / "quotas.yaml")
    broken = ("--faults", DOCUMENTS / "faults.yaml", "--out", tmp_path / "out")
    assert cli.main(["replay", str(FILES / "jobs.csv"), *OPTIONS, *map(str, documents + broken)]) == 0
    decisions = (tmp_path / "out/decisions.jsonl").read_text()
    assert comparable(decisions) == comparable((FILES / "replay/decisions.jsonl").read_text())
    for name, corrected in CORRECTED.items():
        was = pl.read_csv(FILES / f"replay/{name}.csv")
        text, binary = pl.read_csv(tmp_path / f"out/{name}.csv"), pl.read_parquet(tmp_path / f"out/{name}.parquet")
        assert set(was.columns) <= set(text.columns) and set(was.columns) <= set(binary.columns), name
        key = was.columns[0]
        same = was.drop(corrected).join(text, on=key, how="semi", maintain_order="left")
        assert text.select(same.columns).join(was, on=key, how="semi", maintain_order="left").equals(same), name
        assert len(was) - len(same) <= 1, name  # a sample right after a failure is one that came later
        assert set(pl.read_parquet(FILES / f"replay/{name}.parquet").columns) == set(was.columns)
    result = json.loads((tmp_path / "out/result.json").read_text())
    written = stored.load("simulator/replay/result.json")
    del written["provenance"]
    del result["blocked"], written["blocked"]  # the sentences about quotas
    different = [text.partition(" is ")[0] for text in stored.differences(result, written)]
    assert different == [f".measures.{name}" for name in MEASURES]
