"""Releases of the chart in a cluster, by real Helm."""

import subprocess
from pathlib import Path

from tests.patience import patient
from tests.testbed import build, clusters

SPACE = "muster-system"


def helm(home: clusters.Cluster, *words: str, program: Path | None = None) -> str:
    """Run Helm as the administrator, in Muster's namespace; return what it printed."""
    argv = [str(program or build.binary("helm")), "--kubeconfig", str(home.kubeconfig), "--namespace", SPACE, *words]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=patient(250), check=False)
    assert done.returncode == 0, done.stderr + done.stdout
    return done.stdout
