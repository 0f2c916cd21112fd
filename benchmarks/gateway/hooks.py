"""Muster's hooks with identity, policy and audit, beside the same Envoy without them.

Client, Envoy, two workers, keeper and model servers share the machine. Each figure is the median of some rounds, taken in turn
with Envoy alone, so that a busy moment costs both the same.
"""

import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from benchmarks import figure
from benchmarks.gateway import processors
from muster_gateway.endpoints import envoy_configs
from tests.gateway import chains, picked_chains
from tests.testbed.machine import ports
from tests.testbed.parts import envoy

SECONDS, ROUNDS = 4, 3
CHECKS, WHOLE = 1000, 500
"""Requests a second."""

BURST = 1000

RATES = (200, 300, 400, 500, 600, 800, 1000, 1250, 1500, 2000, 3000, 4000)
"""The rates at which Muster's decision is timed, until its p95 exceeds `DECISION_MS`."""

DECISION_MS = 10.0
CORES = len(os.sched_getaffinity(0))


class Bench:
    """Takes the figures of a chain; one without picker first."""

    def __init__(self) -> None:
        self.runs: dict[str, list[dict[str, Any]]] = {}

    def measurements(self) -> Iterator[tuple[str, figure.Measurement]]:
        """Yield each figure with what takes it."""
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-bench-")))
            chain = stack.enter_context(chains.running(folder / "checks", over_http=True))
            token = folder / "token"
            token.write_text(chain.token())
            plain = _plain_envoy(chain)
            yield f"authorisation p95 @ {CHECKS}/s", lambda: self._median("authorisation", chain, plain, CHECKS, token)
            yield "authorisation, processor time", lambda: self._processor("authorisation")
            yield "decision p95, cores half idle", lambda: self._half_idle(chain, plain, token)
            yield "highest rate within 10 ms", lambda: self._highest_rate(chain, token)
            yield "burst: false refusals", lambda: self._burst(chain.port, token)
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-bench-")))
            chain = stack.enter_context(picked_chains.running(folder, over_http=True))
            token = folder / "token"
            token.write_text(chain.token())
            plain = _plain_envoy(chain)
            yield f"whole chain p95 @ {WHOLE}/s", lambda: self._median("whole chain", chain, plain, WHOLE, token)
            yield "whole chain, processor time", lambda: self._processor("whole chain")

    def _median(self, name: str, chain: chains.Chain, plain: int, rate: int, token: Path) -> tuple[float, str]:
        """Return the median of the rounds' p95 in ms."""
        taken = self.runs.setdefault(name, [])
        load(chain.port, rate, 2, token)  # keys, rules and endpoints are remembered from the first request on
        for _ in range(ROUNDS):
            taken.append({"hooks": load(chain.port, rate, SECONDS, token), "envoy": load(plain, rate, SECONDS, token)})
        for run in taken:
            if set(run["hooks"]["codes"]) != {"200"}:
                raise figure.Missing(f"answers other than 200: {run['hooks']['codes']}")
        own, bare = (statistics.median(run[side]["p95"] for run in taken) for side in ("hooks", "envoy"))
        middle = statistics.median(run["hooks"]["p50"] for run in taken)
        others = max(run["hooks"]["others_cores"] for run in taken)
        note = f"p50 {middle:.2f} ms; Envoy alone p95 {bare:.2f} ms; {ROUNDS} rounds of {SECONDS} s"
        return own, f"{note}; other programs used up to {others:.1f} cores"

    def _half_idle(self, chain: chains.Chain, plain: int, token: Path) -> tuple[float, str]:
        """Return the p95 at the rate at which all programs together use half of the cores."""
        rate = half_load_rate(lambda rate: load(chain.port, rate, 2, token), RATES[1])
        p95, note = self._median("half idle", chain, plain, rate, token)
        return p95, f"{rate}/s use {rate * self._processor('half idle')[0] / 1e3 / CORES:.0%} of the cores; {note}"

    def _highest_rate(self, chain: chains.Chain, token: Path) -> tuple[float, str]:
        """Return the highest of `RATES` up to which all requests are allowed and the median p95 is within the limit."""
        highest, notes = 0, []
        for rate in RATES:
            runs = [load(chain.port, rate, SECONDS, token) for _ in range(ROUNDS)]
            p95 = statistics.median(run["p95"] for run in runs)
            notes.append(f"{rate}/s: {p95:.1f} ms")
            if p95 > DECISION_MS or any(set(run["codes"]) != {"200"} for run in runs):
                break
            highest = rate
        return highest, ", ".join(notes)

    def _processor(self, name: str) -> tuple[float, str]:
        """Return the processor time of all processes for a request in ms, and in the note that of each part."""
        runs = [run["hooks"]["processor_ms"] for run in self.runs[name]]
        parts = {part: statistics.median(run.get(part, 0.0) for run in runs) for part in runs[0]}
        return statistics.median(sum(run.values()) for run in runs), ", ".join(
            f"{part} {used:.2f}" for part, used in parts.items()
        )

    def _burst(self, port: int, token: Path) -> tuple[float, str]:
        """Return how many of a burst of connections are refused though the rules allow them."""
        result = load(port, 1, 1, token, "--burst", str(BURST))
        refused = sum(count for code, count in result["codes"].items() if code in ("401", "403"))
        return refused, f"{BURST} connections at once: {result['codes']}, slowest percentile {result['p99']:.0f} ms"


def half_load_rate(run: Callable[[int], dict[str, Any]], rate: int) -> int:
    """Return the rate at which all programs together use half of the cores; `run` is a `load`, first at `rate`."""
    for _ in range(ROUNDS):  # A request costs less at higher rates, because requests share a flush.
        rate = max(1, round(CORES / 2 * 1e3 / sum(run(rate)["processor_ms"].values())))
    return rate


def load(port: int, rate: float, seconds: int, token: Path, *more: str) -> dict[str, Any]:
    """Run the load from a process of its own; the result has the processor time of each part for a request."""
    words = [
        str(port),
        "/v1/chat",
        str(rate),
        str(seconds),
        "--token",
        str(token),
        "--body",
        '{"model":"llama"}',
        *more,
    ]
    before, others, began = processors.seconds(), processors.others(), time.monotonic()
    done = subprocess.run(
        [sys.executable, "-m", "benchmarks.gateway.load", *words], capture_output=True, text=True, check=True
    )
    after, cores = processors.seconds(), (processors.others() - others) / (time.monotonic() - began)
    result: dict[str, Any] = json.loads(done.stdout)
    requests = sum(result["codes"].values())
    client = {"client": round(1e3 * result.pop("processor_s") / requests, 3)}
    return {
        **result,
        "others_cores": round(cores, 2),
        "processor_ms": {**processors.shares(before, after, requests), **client},
    }


def _plain_envoy(chain: chains.Chain) -> int:
    """Start an Envoy without hooks before the same servers, and return its port."""
    port = ports.one()
    servers = tuple((address, chain.models) for address in chains.SERVERS)
    config = envoy_configs.bootstrap(envoy_configs.Gateway(("127.0.0.1", port), (("127.0.0.1", 1),), servers))
    manager = config["static_resources"]["listeners"][0]["filter_chains"][0]["filters"][0]["typed_config"]
    manager["http_filters"] = manager["http_filters"][-1:]  # the router
    manager["access_log"] = []
    manager["route_config"]["virtual_hosts"][0]["routes"][0].pop("typed_per_filter_config")
    envoy.start(chain.parts, chain.folder / "plain", config, "plain-envoy")
    return port
