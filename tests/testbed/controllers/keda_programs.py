"""KEDA's operator and metrics adapter as released, but with a few of its 70 triggers.

The others link the clients of as many services, which no test needs. So the module's source is copied, and they are taken out
of the copy. It is built within its own module, whose replacements Go ignores in a dependency.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from tests.testbed import build, versions

MODULE = "github.com/kedacore/keda/v2"
PROGRAMS = ("operator", "adapter")
SCALERS = ("scaler", "external_scaler", "cpu_memory_scaler", "kubernetes_workload_scaler", "kubernetes_resource_scaler")
"""Files of its package `scalers` that stay."""


def folder(report: build.Report = print) -> Path:
    """Return where the programs are, and KEDA's own manifests in ``config``; build them unless the cache has them."""
    digest = hashlib.sha256(Path(__file__).read_bytes() + versions.PINS["go"].encode())
    for name in ("keda.mod", "keda.sum"):
        digest.update((versions.LOCKS / name).read_bytes())
    made = versions.cache() / "bin" / f"keda-{digest.hexdigest()[:16]}"
    if not (made / "complete").exists():
        with build.alone(made, report):
            if not (made / "complete").exists():
                _make(made, report)
    return made


def _make(made: Path, report: build.Report) -> None:
    shutil.rmtree(made, ignore_errors=True)
    go, source = str(build.go_command(report)), made / "source"
    lock = f"-modfile={versions.LOCKS / 'keda.mod'}"
    downloaded = json.loads(_run([go, "mod", "download", lock, "-json", MODULE], versions.HARNESS))
    shutil.copytree(downloaded["Dir"], source, copy_function=shutil.copyfile)
    for path in (source, *source.rglob("*/")):
        path.chmod(0o755)  # Go keeps its modules read-only
    _trim(source)
    report("building KEDA, which takes some minutes")
    packages = [f"./cmd/{name}" for name in PROGRAMS]
    _run([go, "build", "-trimpath", "-ldflags=-s -w", "-o", f"{made}{os.sep}", *packages], source)
    shutil.move(source / "config", made / "config")
    shutil.rmtree(source)
    (made / "complete").touch()


def _trim(source: Path) -> None:
    """Take the other triggers out of the package and out of the switch that makes them."""
    texts = {path: path.read_text() for path in (source / "pkg" / "scalers").glob("*.go")}
    for path in texts:
        if path.stem not in SCALERS:
            path.unlink()
    # The one thing that the others have and these need.
    (source / "pkg" / "scalers" / "metric_type.go").write_text(
        'package scalers\n\nconst externalMetricType = "External"\n'
    )
    kept = "".join(text for path, text in texts.items() if path.stem in SCALERS)
    builder = source / "pkg" / "scaling" / "scalers_builder.go"
    case = re.compile(r"\tcase [^\n]*:\n(?:\t\t//[^\n]*\n)*\t\treturn scalers\.(\w+)\([^\n]*\n")
    builder.write_text(case.sub(lambda match: match[0] if f"func {match[1]}(" in kept else "", builder.read_text()))


def _run(argv: list[str], inside: Path) -> str:
    done = subprocess.run(argv, cwd=inside, env=build.go_environment(), capture_output=True, text=True, check=False)
    if done.returncode:
        raise build.CannotBuild(f"KEDA could not be built:\n{done.stderr[-3000:]}")
    return done.stdout
