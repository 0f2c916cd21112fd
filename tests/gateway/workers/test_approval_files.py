"""Tickets are answered by a command where there is no API server."""

import asyncio
import functools
import time
from pathlib import Path

import orjson
import pytest

from muster_gateway import cli
from muster_gateway.policies import approvals
from muster_gateway.workers import approval_files, state_files
from tests.gateway.authorisation.setups import Records
from tests.gateway.workers.tickets import NAME, ticket
from tests.patience import until


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "tickets").mkdir()
    (tmp_path / "tickets" / f"{NAME}.json").write_bytes(orjson.dumps(ticket()))
    return tmp_path


async def test_an_answer_reaches_the_workers(folder: Path, capsys) -> None:
    records, known = Records(), {}
    files = state_files.StateFiles(folder, {"approvals": known.update}, {})

    def state() -> str:
        files.refresh()
        return approvals.Approvals.load(known).state(NAME, time.time())

    task = asyncio.create_task(approval_files.follow(folder, functools.partial(state_files.publish, folder), records))
    assert cli.main(["approve", NAME, "--run-folder", str(folder), "--by", "alice"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "Approved: spiffe://example.org/agent: call tool pay at POST tools.test/mcp",
        '  arguments: {"eur": 5}',
    ]
    await until(lambda: state() == "approved")
    task.cancel()
    assert [record["by"] for record in records.kept] == ["alice"]


@pytest.mark.parametrize(
    ("name", "by", "message"),
    [("t-none", "alice", "no such ticket"), (NAME, "spiffe://example.org/agent", "somebody else has to answer")],
)
def test_answers_that_cannot_be_given(folder: Path, capsys, name, by, message) -> None:
    assert cli.main(["approve", name, "--run-folder", str(folder), "--by", by]) == 2
    assert message in capsys.readouterr().err


def test_an_answer_is_final_until_it_ends(folder: Path, capsys) -> None:
    arguments = ["approve", NAME, "--run-folder", str(folder), "--by", "alice"]
    assert (cli.main(arguments), cli.main([*arguments, "--deny"])) == (0, 2)
    assert "alice has answered it: Approved" in capsys.readouterr().err
    approval_files.write_answer(folder, NAME, {"state": "Denied", "by": "alice"}, time.time() + 700)
