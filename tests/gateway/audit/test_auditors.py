"""What was used and what was approved, from the records of a real decider."""

import json
import subprocess

import pytest
from click.testing import CliRunner

from muster_gateway import cli
from muster_gateway.audit import checkpoints, frames, integrations, logs, records
from muster_gateway.audit.reviews import replays, replicas
from muster_gateway.commands import audit
from muster_gateway.policies import approvals
from muster_gateway.workers import approval_files, approval_objects, tickets
from tests.gateway.authorisation import checks, setups
from tests.gateway.authorisation.checks import Sent, call
from tests.gateway.authorisation.setups import NOW


def write(folder, kept):
    integrator = integrations.Integrator(folder, checkpoints.signing_key(folder.parent / "key.pem"))
    data = b"".join(frames.encode(records.encode(record)) for record in kept)
    (folder / "journals/worker.000001.journal").write_bytes(data)
    integrator.step(0.0)
    integrator.close()
    return logs.open_logs(str(folder))


@pytest.fixture
def history(tmp_path):
    """The policy, an answer, and its requests: one waits, two pass, one is too many. Last comes a forged token."""
    decider = setups.decider(tmp_path)
    (tmp_path / tickets.FOLDER).mkdir()
    decider.ask = tickets.Tickets(tmp_path / tickets.FOLDER).ask
    payment = Sent(target="/mcp", body=call("pay", '{"eur":5,"password":"hunter2","to":"a\\u00a0b"}'))
    checks.answer(decider, payment)
    ticket = decider.journal.kept[0]["ticket"]
    item = approval_files.write_answer(tmp_path, ticket, {"state": "Approved", "by": "ada"}, NOW)
    decider.knowledge.approvals = approvals.Approvals.load({ticket: approval_objects.answer(item)})
    for each in (payment, payment, payment, Sent("GET", "/health", headers=(("authorization", "Bearer forged"),))):
        checks.answer(decider, each)
    policy = decider.knowledge.policy
    return [records.policy(policy.digest, policy.text, NOW), approval_objects.record(item, NOW), *decider.journal.kept]


@pytest.mark.parametrize("when", ["true", 'request.tool != "other"'])
@pytest.mark.parametrize(
    ("body", "named"),
    [
        (call("pay"), "tool pay"),
        (b'{"model":"llama"}', "model llama"),
        (b'{"jsonrpc":"2.0","id":1,"method":"resources/read","params":{"uri":"file:///a"}}', "resource file:///a"),
        (b'{"jsonrpc":"2.0","id":1,"method":"prompts/get","params":{"name":"a"}}', "prompts/get, resource a"),
    ],
)
def test_a_record_names_what_was_used_whatever_the_rules_read(tmp_path, when, body, named) -> None:
    decider = setups.decider(tmp_path, f"{setups.POLICY.partition('rules:')[0]}rules: [{{name: a, when: '{when}'}}]")
    checks.answer(decider, Sent(target="/any", body=body))
    assert named in audit.summary(json.loads(records.encode(decider.journal.kept[0])))


@pytest.mark.parametrize(
    ("changed", "outcomes"),
    [
        ({}, []),
        ({"uses": 1}, ["denied"]),
        ({"outcome": "denied"}, ["denied"] * 2),
        ({"until": NOW}, ["awaits-approval"] * 3),
        ({"time": NOW + 1}, ["awaits-approval"] * 3),
        ({"ticket": "t-other"}, ["awaits-approval"] * 3),
        ({"principal": {"id": "other"}}, ["awaits-approval"] * 3),
    ],
)
def test_replay_checks_each_use_against_its_answer(tmp_path, history, changed, outcomes) -> None:
    history[1] |= changed
    history[-1]["request"]["host"] = "a" * 70_000  # lies beside the tree
    result = replays.replay(write(tmp_path / "a", history[:4]) + write(tmp_path / "b", history[:2] + history[4:]))
    assert [outcome for _, outcome in result.different] == outcomes
    assert (result.same, result.undecided) == (5 - len(outcomes), 0)


def test_find_joins_the_disks_of_all_replicas(tmp_path, history, monkeypatch, capsys) -> None:
    decision, pods = history[3]["decision"], ["a", "b"]
    write(tmp_path / "a", history)
    write(tmp_path / "b", [history[1], {"time": NOW + 1, "decision": decision, "hook": "served", "outcome": "served"}])

    def kubectl(argv, **settings):
        if argv[2] == "get":
            return subprocess.CompletedProcess(argv, 0, "\n".join(pods).encode())
        words = [word.replace(replicas.FOLDER, str(tmp_path / argv[3])) for word in argv[argv.index("--") + 2 :]]
        done = CliRunner().invoke(cli.group, words)
        return subprocess.CompletedProcess(argv, done.exit_code, done.stdout_bytes, b"not running")

    monkeypatch.setattr(subprocess, "run", kubectl)
    assert cli.main(["audit", "find", decision, "-n", "muster-system"]) == 0
    _, allowed, approved, served, _ = capsys.readouterr().out.splitlines()
    assert "tool pay" in allowed and "served" in served
    assert 'arguments {"eur":5,"password":"(removed)","to":"a\\\\xa0b"}' in approved and "by ada" in approved
    pods.append("c")
    assert cli.main(["audit", "find", history[1]["ticket"], "-n", "muster-system", "--json"]) == 1
    said = capsys.readouterr()
    assert "c could not be searched" in said.err and len(said.out.splitlines()) == 5
    (tmp_path / "found").write_text(said.out)
    assert cli.main(["audit", "confirm", str(tmp_path / "found"), f"--key={tmp_path / 'key.pem'}"]) == 0
