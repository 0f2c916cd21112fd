"""The default configuration beside that of 0.4.0, in one run.

Each release runs its own `muster-gateway`, behind the Envoy configuration that its own `envoy example` prints. Only the
ports differ from the defaults. The releases take turns, so that a busy moment costs both the same.
"""

import collections
import contextlib
import functools
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import yaml

from benchmarks import figure
from benchmarks.gateway import hooks
from tests.deploy.installation_on_nodes import former_release
from tests.gateway import chains
from tests.gateway.principals import authorities
from tests.patience import patient
from tests.testbed.machine import ports, process
from tests.testbed.parts import envoy

FORMER = "9960d510"
SECONDS, ROUNDS = 4, 3

MESSAGE = {"role": "user", "content": 'Read "main.py" again, and explain why the second test fails.\n' * 4}
BODIES = {"small body": ({"model": "llama"}, 300), "130 kB": ({"model": "llama", "messages": [MESSAGE] * 450}, 100)}
"""Each with a rate that both releases sustain on two cores."""


@dataclass(frozen=True, slots=True)
class Release:
    """A running release: the port for clients, and the processes of each part."""

    port: int
    parts: dict[str, list[psutil.Process]]

    def seconds(self) -> dict[str, float]:
        """Return the processor time that each part has used."""
        return {name: sum(sum(each.cpu_times()[:2]) for each in own) for name, own in self.parts.items()}


class Bench:
    """Takes the figures."""

    def __init__(self) -> None:
        self.runs: dict[str, list[dict[str, Any]]] = collections.defaultdict(list)

    def measurements(self) -> Iterator[tuple[str, figure.Measurement]]:
        """Yield each figure with what takes it."""
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-bench-")))
            parts, models = stack.enter_context(contextlib.closing(process.Group(folder))), ports.one()
            _write_inputs(folder, models)
            parts.start("models", [sys.executable, "-m", "tests.gateway.model_servers", str(models), *chains.SERVERS])
            former_release.unpack(FORMER, folder / "source", "muster_gateway", "scheduler")
            sources = {"now": Path(__file__).parents[2], FORMER: folder / "source"}
            releases = {name: _start(parts, folder / name, source, models) for name, source in sources.items()}
            for body in BODIES:
                yield f"processor time against 0.4.0: {body}", functools.partial(self._ratio, releases, folder, body)
            for body in BODIES:
                yield (
                    f"decision p95, cores half idle: {body}",
                    functools.partial(self._p95, releases["now"], folder, body),
                )

    def _ratio(self, releases: dict[str, Release], folder: Path, body: str) -> tuple[float, str]:
        """Return the processor time of Envoy and Muster for a request, as a part of the former release's."""
        rate, totals, notes = BODIES[body][1], {}, []
        for release in releases.values():
            _round(release, folder, body, rate, 1)  # fills the caches
        for _ in range(ROUNDS):
            for name, release in releases.items():
                self.runs[f"{name}, {body}"].append(_round(release, folder, body, rate, SECONDS))
        for name in releases:
            used = [run["processor_ms"] for run in self.runs[f"{name}, {body}"]]
            totals[name] = statistics.median(sum(run.values()) for run in used)
            shares = ", ".join(f"{part} {statistics.median(run[part] for run in used):.2f}" for part in used[0])
            notes.append(f"{name} {totals[name]:.2f} ms ({shares})")
        return totals["now"] / totals[FORMER], f"{rate}/s: {'; '.join(notes)}"

    def _p95(self, release: Release, folder: Path, body: str) -> tuple[float, str]:
        """Return the median of the rounds' p95 in ms, as the client sees it, while all programs use half of the cores."""
        load = functools.partial(_load, release, folder, body)
        rate = hooks.half_load_rate(lambda rate: load(rate, 2), BODIES[body][1])
        runs = self.runs[f"latency, {body}"] = [load(rate, SECONDS) for _ in range(ROUNDS)]
        p50, p95, others = (statistics.median(run[key] for run in runs) for key in ("p50", "p95", "others_cores"))
        used = rate * statistics.median(sum(run["processor_ms"].values()) for run in runs) / 1e3 / hooks.CORES
        return p95, f"{rate}/s use {used:.0%} of the cores; p50 {p50:.2f} ms; other programs used {others:.1f} cores"


def _load(release: Release, folder: Path, body: str, rate: int, seconds: int) -> dict[str, Any]:
    result = hooks.load(release.port, rate, seconds, folder / "token", "--body", f"@{folder / body}")
    if result["codes"] != {"200": rate * seconds}:
        raise figure.Missing(f"not all of {rate * seconds} requests were served: {result['codes']}")
    return result


def _round(release: Release, folder: Path, body: str, rate: int, seconds: int) -> dict[str, Any]:
    before = release.seconds()
    result = _load(release, folder, body, rate, seconds)
    time.sleep(1.0)  # for the last access log
    used = {name: 1e3 * (after - before[name]) / (rate * seconds) for name, after in release.seconds().items()}
    return result | {"processor_ms": used}


def _write_inputs(folder: Path, models: int) -> None:
    domain = authorities.Domain("example.org")
    texts = {
        "keys.json": json.dumps({"keys": [domain.signer.published("jwt-svid")]}),
        "policy.yaml": chains.POLICY.format(keys=folder / "keys.json"),
        "cluster.yaml": yaml.safe_dump(chains.cluster(models)),
        "token": domain.signer.sign(domain.svid("ns/research/sa/planner", **authorities.times(time.time()))),
        **{name: json.dumps(body) for name, (body, _) in BODIES.items()},
    }
    for name, text in texts.items():
        (folder / name).write_text(text)


def _start(parts: process.Group, folder: Path, source: Path, models: int) -> Release:
    program = Path(sys.executable).with_name("muster-gateway")
    variables = {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"}  # or workers would import from the working directory
    free = dict(zip((8080, 9450, 9451, 9452, 9460, 9461), ports.free(6), strict=True))
    options: dict[str, object] = {"host": "127.0.0.1", "port": free[9450], "http-port": free[9451]}
    options |= {"operations-port": free[9452], "worker-ports": f"{free[9460]},{free[9461]}"}
    options |= {"policy": folder.parent / "policy.yaml", "cluster-file": folder.parent / "cluster.yaml"}
    options |= {"audit": folder / "audit", "run-folder": folder / "run"}
    words = [f"--{name}={value}" for name, value in options.items()]
    is_ready = functools.partial(chains.is_ready, free[9452])
    started = parts.start(folder.name, [program, "run", *words], variables, ready=is_ready, deadline_s=patient(60))
    words = [
        "--listener=127.0.0.1:8080",
        f"--pool={chains.POOL}",
        *(f"--server={each}:{models}" for each in chains.SERVERS),
    ]
    printed = subprocess.run(
        [program, "envoy", "example", *words], env=os.environ | variables, capture_output=True, text=True, check=True
    )
    text = re.sub(r"(?<=port_value: )\d+", lambda port: str(free.get(int(port[0]), port[0])), printed.stdout)
    proxy, keeper = (
        envoy.start(parts, folder, yaml.safe_load(text), f"envoy-{folder.name}"),
        psutil.Process(started.pid),
    )
    return Release(
        free[8080], {"Envoy": [psutil.Process(proxy.process.pid)], "workers": keeper.children(), "keeper": [keeper]}
    )
