"""`make gateway-demo` ends as docs/guides/gateway.md says."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.proof
@pytest.mark.testbed
def test_one_decision_id_is_in_the_log_the_plan_and_the_devices() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "tools.demo.gateway"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    [shown] = re.findall(r"```\n(Decision .*?)```", (ROOT / "docs/guides/gateway.md").read_text(), re.S)
    varying = re.compile(r"[0-9a-f]{32}|\d+")
    assert varying.sub("N", shown) in varying.sub("N", done.stdout)
