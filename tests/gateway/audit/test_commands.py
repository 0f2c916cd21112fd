import asyncio
import base64
import hashlib
import json

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway import cli
from muster_gateway.audit import checkpoints, frames, integrations, journals
from tests.gateway.audit.command_lines import DIGEST, POLICY, request, run


@pytest.fixture
def folder(tmp_path):
    place = tmp_path / "log"
    integrator = integrations.Integrator(place, checkpoints.signing_key(tmp_path / "key.pem"))
    records = [
        *(
            {
                "time": 50.0,
                "decision": "gang",
                "hook": "binding",
                "outcome": "bound",
                "uid": pod,
                "pod": pod,
                "node": "n1",
            }
            for pod in ("a/llm-0", "a/llm-1")
        ),
        request("r1", "spiffe://example.org/planner", "allowed"),
        request("r2", "spiffe://elsewhere/planner", "allowed", reason="\x1b[2J"),
        request("r3", "spiffe://elsewhere/planner", "denied"),
        {
            "time": 101.0,
            "decision": "r1",
            "hook": "served",
            "outcome": "served",
            "pod": "a/llm-0",
            "placement": "gang",
            "gpus": ["GPU-0"],
        },
        {"time": 1.0, "decision": "", "hook": "policy", "outcome": "in force", "policy": DIGEST, "document": POLICY},
    ]

    async def write():
        journal = journals.Journal.open(place, "worker")
        await asyncio.gather(*map(journal.append, records))
        journal.close()

    asyncio.run(write())
    integrator.step(0.0)
    integrator.close()
    return place


def test_verify_proves_a_log_and_what_was_there_before(folder, tmp_path):
    saved = tmp_path / "saved"
    assert run("verify", folder, "--key", tmp_path / "key.pem", "--save", saved) == (
        0,
        f"{folder}: 7 entries, verified\n",
    )
    assert run("verify", folder, "--since", saved)[0] == 0
    grown = f"{folder}: 7 entries, signed, and has only grown\n"
    assert run("verify", folder, "--since", saved, "--quick") == (0, grown)

    entries = folder / "tile/entries/000.p/7"
    entries.write_bytes(entries.read_bytes().replace(b'"r2"', b'"r9"'))
    code, text = run("verify", folder, "--since", saved)
    assert code == 1
    assert "entry 3, decision r9, was changed" in text


def test_verify_saves_over_its_earlier_checkpoints_but_not_over_the_log_or_the_key(folder, tmp_path):
    saved, key = tmp_path / "saved", tmp_path / "key.pem"
    run("verify", folder, "--save", saved)
    assert run("verify", folder, "--since", saved, "--save", saved)[0] == 0
    for taken in (key, folder / "tile/entries/000.p/7"):
        before = taken.read_bytes()
        with pytest.raises(ValueError, match="is also an input"):
            run("verify", folder, "--key", key, "--save", taken)
        assert taken.read_bytes() == before


def test_verify_misses_a_log_that_was_removed(folder, tmp_path):
    saved = tmp_path / "saved"
    run("verify", folder, "--save", saved)
    integrations.Integrator(tmp_path / "other", checkpoints.signing_key(tmp_path / "key.pem")).close()
    code, text = run("verify", tmp_path / "other", "--since", saved)
    assert code == 1
    assert "the log of 7 entries is missing" in text


def test_find_tells_the_way_of_a_request_up_to_the_pod(folder):
    code, text = run("find", "r1", folder)
    assert code == 0
    assert text.splitlines() == [
        "TIME                     HOOK           OUTCOME  WHAT",
        "1970-01-01 00:00:50.000  binding        bound    pod a/llm-0, node n1",
        "1970-01-01 00:01:40.000  authorisation  allowed  spiffe://example.org/planner",
        "1970-01-01 00:01:41.000  served         served   pod a/llm-0, GPU-0",
        "Total: 1 request, 0 + 0 tokens, 0.000 GPU-seconds",
    ]
    lines = run("find", "r1", folder, "--json")[1].splitlines()
    assert [json.loads(line)["record"]["decision"] for line in lines] == ["gang", "r1", "r1"]
    assert run("find", "r7", folder)[0] == 1


def test_a_record_is_proved_without_its_log(folder, tmp_path):
    lines = tmp_path / "lines"
    lines.write_text(run("find", "r1", folder, "--json")[1])
    assert run("confirm", lines, "--key", tmp_path / "key.pem") == (
        0,
        "".join(f"{lines}, line {number}: is in the log\n" for number in (1, 2, 3)),
    )
    lines.write_text(lines.read_text().replace('"allowed"', '"denied"'))
    code, text = run("confirm", lines, "--key", tmp_path / "key.pem")
    assert code == 1
    assert [line.partition(": ")[2] for line in text.splitlines()] == [
        "is in the log",
        "is not proved",
        "is in the log",
    ]


def test_what_clients_write_does_not_steer_the_terminal(folder):
    assert "\x1b" not in run("find", "r2", folder)[1]


def test_replay_decides_again(folder):
    code, text = run("replay", folder)
    assert code == 1
    assert text.splitlines() == [
        "r2: was allowed, would be denied",
        "2 the same, 1 different, 0 need more than the policy",
    ]
    assert run("replay", folder, "--decision", "r1")[0] == 0


def test_a_place_without_a_log_is_bad_input(tmp_path):
    assert cli.main(["audit", "verify", str(tmp_path)]) == 2


def test_the_key_is_printed_as_readers_of_signed_notes_take_it(folder, capsys):
    assert cli.main(["audit", "key", str(folder)]) == 0
    name, number, encoded = capsys.readouterr().out.strip().split("+", 2)
    key = base64.b64decode(encoded)
    text, _, signed = (folder / "checkpoint").read_text().partition("\n\n")
    signature = base64.b64decode(signed.split()[-1])
    assert (name, key[0]) == (text.split()[0], 1)
    assert number == signature[:4].hex() == hashlib.sha256(f"{name}\n".encode() + key).hexdigest()[:8]
    ed25519.Ed25519PublicKey.from_public_bytes(key[1:]).verify(signature[4:], f"{text}\n".encode())


def test_find_shows_what_a_crash_has_left_in_a_journal(folder, capsys):
    left = [request(name, "spiffe://elsewhere/planner", "denied") for name in ("r3", "r4")]
    data = b"".join(frames.encode(json.dumps(record, separators=(",", ":")).encode()) for record in left)
    (folder / "journals/worker.000001.journal").write_bytes(data + bytes(100))
    assert json.loads(run("find", "r3", folder, "--json")[1])["proof"], "it is in the tree too, and is shown once"
    assert json.loads(run("find", "r4", folder, "--json")[1]) == {"log": str(folder), "record": left[1], "proof": None}
    assert cli.main(["audit", "find", "r4", str(folder)]) == 0
    assert "has no proof yet" in capsys.readouterr().err
