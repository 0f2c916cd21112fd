"""The policy's file is followed: each new text counts once it is right, and nothing is compiled twice."""

import asyncio
import itertools
import subprocess
import sys

import pytest
import structlog

from muster_gateway.policies import compiled_policies
from muster_gateway.workers import policy_files
from tests.patience import patient

TEXT = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec: {rules: [{name: all, when: "true"}]}
"""
WRONG = TEXT.replace("when", "wenn")


async def test_a_changed_file_counts_and_a_wrong_one_is_logged_once(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_files, "REREAD_S", 0.001)
    compiled, rejected, taken = [], [], asyncio.Queue()
    load = compiled_policies.load
    monkeypatch.setattr(compiled_policies, "load", lambda file, text: compiled.append(text) or load(file, text))
    path = tmp_path / "policy.yaml"

    async def put(text: str) -> None:
        fresh = tmp_path / "fresh"
        fresh.write_text(text)
        fresh.replace(path)

    await put(TEXT)
    with structlog.testing.capture_logs() as logs:
        following = asyncio.create_task(policy_files.follow(path, taken.put, rejected.append))
        async with asyncio.timeout(patient(30)):
            assert (await taken.get()).text == TEXT
            await put(WRONG)
            while not logs:
                await asyncio.sleep(0.001)
            await put(TEXT)
            await asyncio.sleep(0.05)
            assert compiled.count(TEXT) == 1
            await put(TEXT.replace("all", "everybody"))
            assert (await taken.get()).document.spec.rules[0].name == "everybody"
        following.cancel()
    assert [entry["log_level"] for entry in logs] == ["warning", "info"]
    assert [value for value, _ in itertools.groupby(rejected)] == [False, True, False]


@pytest.mark.slow
@pytest.mark.regression
def test_an_invalid_policy_ends_the_start_with_one_line(tmp_path) -> None:
    (tmp_path / "policy").write_text(WRONG)
    (tmp_path / "cluster-file").write_text("{apiVersion: v1, kind: List, items: []}")
    options = [f"--{name}={tmp_path / name}" for name in ("policy", "cluster-file", "audit", "run-folder")]
    argv = [sys.executable, "-m", "muster_gateway.cli", "run", "--host=127.0.0.1", *options]
    ended = subprocess.run(argv, capture_output=True, text=True, check=False)
    [line] = ended.stderr.splitlines()
    assert ended.returncode == 2 and "line 4" in line
