"""Verdicts and answers stand in the log beside requests, and the commands for the log read them."""

import asyncio
import time

from muster_gateway import cli
from muster_gateway.audit import checkpoints, integrations, journals
from muster_gateway.workers import approval_objects
from tests.gateway.admission import setups
from tests.gateway.admission.webhook_calls import Api, review
from tests.gateway.workers.tickets import ticket


def test_the_log_tells_of_verdicts_and_answers(tmp_path, capsys) -> None:
    api = Api()
    pod = setups.pod(resourceClaims=[{"name": "gpu"}], serviceAccountName="agent")
    pod["metadata"]["labels"] = {"app": "chat"}
    pod = api.marked(pod)
    api.ask("validate-pods", review(pod))
    approval = approval_objects.from_ticket(ticket(), "muster-system")
    approval["status"] = {"state": "Denied", "by": "alice", "at": "2026-12-01T00:00:00Z", "reason": "too dear"}
    policy = {"time": 0.0, "decision": "", "hook": "policy", "outcome": "loaded", "policy": api.hooks.policy.digest}
    integrator = integrations.Integrator(tmp_path / "log", checkpoints.signing_key(tmp_path / "key.pem"))
    answer = approval_objects.record(approval, time.time())
    records = (policy | {"document": api.hooks.policy.text}, *api.records.kept, answer)

    async def write() -> None:
        journal = journals.Journal.open(tmp_path / "log", "worker-0")
        for record in records:
            await journal.append(record)
        journal.close()

    asyncio.run(write())
    integrator.step(time.time())
    integrator.close()

    assert cli.main(["audit", "replay", str(tmp_path / "log")]) == 0
    assert "0 different" in capsys.readouterr().out
    assert cli.main(["audit", "find", "u-1", str(tmp_path / "log")]) == 0
    _, marked, refused = capsys.readouterr().out.splitlines()
    assert "allowed" in marked and "pool ml-1/chat, pod ml-1/w-0" in marked
    assert "denied" in refused and "pod ml-1/w-0" in refused and "run in a sandbox" in refused
    assert cli.main(["audit", "find", "t-0123", str(tmp_path / "log")]) == 0
    assert "reason too dear, message answered by alice" in capsys.readouterr().out
