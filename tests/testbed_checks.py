"""The tests that check only Kubernetes or the testbed. They are in the tier `long` until one of their inputs changes.

``make testbed-checks`` runs those whose inputs have changed, and records a digest of the inputs with which they pass. The
record is committed, so it also holds in a fresh clone. An outdated record costs time, and never hides a test.
"""

import functools
import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]
RECORD = "tests/testbed_checks.json"

COMMON = (
    *("requirements/dev.txt", "scheduler/common/apiserver/**/*", "tests/conftest.py", "tests/patience.py"),
    *("tests/testbed/*", "tests/testbed/harness/**/*", "tests/testbed/machine/*", "tests/testbed/parts/*"),
)
CONTRACT = ("tests/testbed/contract/**/*", "tests/testbed/assumptions/**/*")
INPUTS = {
    "tests/testbed/contract/test_embedded.py": (*CONTRACT, "tests/testbed/embedded/**/*"),
    "tests/testbed/contract/test_real.py": CONTRACT,
    "tests/testbed/controllers/": ("tests/testbed/controllers/*",),
    "tests/testbed/lifecycle/": ("tests/testbed/lifecycle/*",),
    "tests/live/workloads/test_pod_rights.py::test_kube_scheduler_alone_does_what_the_cases_expect": (
        "tests/live/*",
        "tests/live/workloads/test_pod_rights.py",
        *(f"tests/support/{name}.py" for name in ("mixed_cases", "operator_manifests", "rights_cases")),
        "tests/testbed/controllers/*",
        "tests/testbed/fleet/*",
    ),
}
"""The inputs beside `COMMON`, by the start of the tests' IDs. `faults/` and `fleet/` of the testbed also test Muster."""


def digest(tests: str, root: Path) -> str:
    paths = sorted({path for pattern in (*COMMON, *INPUTS[tests]) for path in root.glob(pattern)})
    files = (path for path in paths if path.is_file() and path.parent.name != "__pycache__")
    lines = (f"{path.relative_to(root)} {hashlib.sha256(path.read_bytes()).hexdigest()}" for path in files)
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]


def unchanged(root: Path) -> dict[str, str]:
    """Return the entries of the record that still hold. None does if it is unreadable, as after a merge conflict."""
    try:
        record = dict(json.loads((root / RECORD).read_bytes()))
    except OSError, TypeError, ValueError:
        return {}
    return {tests: record[tests] for tests in INPUTS if record.get(tests) == digest(tests, root)}


@functools.cache
def passed() -> tuple[str, ...]:
    """Return the starts of the IDs of the tests that have passed with the inputs of this checkout."""
    return tuple(unchanged(ROOT))


def update(root: Path) -> bool:
    """Run the tests whose inputs have changed, record those that pass, and return whether all did."""
    record = unchanged(root)
    for tests in [each for each in INPUTS if each not in record]:
        before = digest(tests, root)
        if _passes(tests, root):
            record[tests] = before
            (root / RECORD).write_text(json.dumps(record, indent=2, sort_keys=True) + "\n")
    return record.keys() == INPUTS.keys()


def _passes(tests: str, root: Path) -> bool:
    """Run tests as CI does: on the newest Kubernetes, and with a missing part as a failure."""
    settings = {"MUSTER_TESTBED_REQUIRED": "1", "MUSTER_KUBERNETES": "", "PYTEST_ADDOPTS": ""}
    argv = [sys.executable, "-m", "pytest", "-q", "--tier=quick", "--tier=ci", tests]
    return subprocess.run(argv, cwd=root, env=os.environ | settings, check=False).returncode == 0


if __name__ == "__main__":
    sys.exit(0 if update(ROOT) else 1)
