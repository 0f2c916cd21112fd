"""Run the tests that answer the checklist, and fill it in: ``make ai-evidence CHECKLIST=AIConformance-1.37.yaml``."""

import os
import subprocess
import sys
from pathlib import Path

import yaml

from tools.evidence import checklists

FOLDER = Path("build/ai-conformance")

TIMEOUT_S = 3600
"""Of a test with its cluster: the first one builds Kubernetes and the controllers."""


def main(checklist: str) -> int:
    """Return the exit code of the tests."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    report = FOLDER / "junit.xml"
    tests = sorted({test for requirement in checklists.ANSWERED.values() for test in requirement.tests})
    argv = [sys.executable, "-m", "pytest", "-q", "-rs", "-n", "2", "--dist", "loadgroup", f"--junitxml={report}"]
    argv += [f"--timeout={TIMEOUT_S}"]
    asked = yaml.safe_load(Path(checklist).read_text())
    environment = os.environ | {"MUSTER_KUBERNETES": checklists.kubernetes(asked)}
    code = subprocess.run([*argv, *tests], check=False, env=environment).returncode
    results = report.read_bytes()
    for name, text in checklists.pages(asked, results):
        (FOLDER / name).write_text(text)
    product = FOLDER / "PRODUCT.yaml"
    product.write_text(yaml.safe_dump(checklists.filled(asked, results), sort_keys=False, width=110))
    print(f"{product} and {report}: this is evidence of a self-test, not a certificate")
    return code


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("name the checklist of the Kubernetes version, from cncf/k8s-ai-conformance: CHECKLIST=FILE")
    sys.exit(main(sys.argv[1]))
