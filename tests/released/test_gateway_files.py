"""A gateway that is updated goes on with the policy, the approvals, the budgets and the audit log of the released one."""

import json
import shutil
from pathlib import Path

import pytest

from muster_gateway import cli
from muster_gateway.audit import checkpoints, integrations, journals, logs
from muster_gateway.costs import budgets
from muster_gateway.policies import approvals, policy_documents
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials
from muster_gateway.workers import approval_files, approval_objects, state_files
from scheduler.common import document
from tests.gateway.authorisation import setups
from tests.released import stored

WITH_GATEWAY = stored.having("gateway")
NOW = 1_800_000_000.0
"""When the files were written, by the gateway's clock."""


def records(folder: Path) -> list[dict]:
    (log,) = logs.open_logs(str(folder))
    return [log.record(entry) for _, entry in log.all()]


@WITH_GATEWAY
def test_the_policy_reads_as_it_did_and_passes_its_examples(release: Path) -> None:
    policy = policy_documents.checked(
        document.read(release / "gateway/policy.yaml", policy_documents.PolicyError)
    ).model_dump(mode="json", by_alias=True)
    assert list(stored.differences(policy, stored.load("gateway/read.json", release)["policy"])) == []
    assert (
        cli.main(["policy", "test", str(release / "gateway/policy.yaml"), str(release / "gateway/examples.yaml")]) == 0
    )


@WITH_GATEWAY
async def test_an_approval_allows_the_action_that_it_was_given_for(release: Path, tmp_path: Path) -> None:
    item = stored.load("gateway/read.json", release)["approval"]
    ticket, answer = item["metadata"]["name"], {"approved": True, "by": "ada", "until": NOW + 605, "uses": 2}
    item["spec"]["wants"] = "call tool pay at POST tools/mcp"  # the summary now has the method too
    assert list(stored.differences(approval_files.read(release / "gateway/run"), {ticket: item})) == []
    assert approval_objects.answer(item) == answer
    published = state_files.read(release / "gateway/run", "approvals")
    assert published == {ticket: answer}
    decider = setups.decider(tmp_path, (release / "gateway/policy.yaml").read_text())
    decider.knowledge.approvals = approvals.Approvals.load(published)
    for amount, outcome in ((5, "allowed"), (6, "awaits-approval")):
        asked = {
            "tool": "pay",
            "arguments": json.dumps({"amount": amount}),
            "credentials": Credentials(authorization="Bearer planner"),
        }
        assert (await decider.decide(GatewayRequest("POST", "tools", "/mcp", **asked), NOW + 60)).outcome == outcome


@WITH_GATEWAY
def test_budgets_keep_what_was_used(release: Path, tmp_path: Path) -> None:
    used = budgets.Budgets.read(Path(shutil.copy(release / "gateway/budgets.json", tmp_path)))
    assert [used.used_gpu_hours("research", period, NOW + 86_400) for period in ("day", "month")] == [3, 6]


@WITH_GATEWAY
def test_the_audit_log_is_whole_signed_and_decided_the_same(
    release: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    written = stored.load("gateway/audit.json", release)
    folder = stored.unpack(written["files"], tmp_path)
    assert records(folder) == written["records"]
    assert {record["hook"] for record in written["records"]} >= {"plan", "policy", "authorisation", "approval"}
    assert cli.main(["audit", "verify", str(folder), "--key", str(release / "gateway/public.pem")]) == 0
    assert f"{len(written['records'])} entries, verified" in capsys.readouterr().out
    assert cli.main(["audit", "replay", str(folder)]) == 0
    assert "0 different" in capsys.readouterr().out


@WITH_GATEWAY
def test_a_journal_that_a_released_worker_left_goes_into_the_log(release: Path, tmp_path: Path) -> None:
    """Into a new log: the released one's private key was not kept."""
    written = stored.load("gateway/audit.json", release)
    stored.unpack(written["journals"], tmp_path / "log" / journals.FOLDER)
    integrator = integrations.Integrator(tmp_path / "log", checkpoints.signing_key(tmp_path / "key.pem"))
    integrator.step(NOW)
    integrator.close()
    assert records(tmp_path / "log") == written["records"]


@stored.having("gateway/archive.json")
def test_a_log_with_compressed_and_expired_entries_is_verified_and_replayed(
    release: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The entry with the policy has expired, so the replay needs the copy beside the tiles."""
    written = stored.load("gateway/archive.json", release)
    folder, kept = stored.unpack(written["files"], tmp_path), range(written["first"], written["size"])
    assert [path.name for path in folder.glob("tile/entries/*") if path.is_file()] == ["001.gz"]
    assert records(folder) == [written["request"] | {"decision": f"d{number}"} for number in kept]
    assert cli.main(["audit", "verify", str(folder)]) == 0
    assert cli.main(["audit", "replay", str(folder)]) == 0
    assert f"{len(kept)} the same, 0 different" in capsys.readouterr().out
