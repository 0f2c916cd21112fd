"""Processor time of the parts of a chain, all of which share the machine's cores."""

import collections
from collections.abc import Mapping

import psutil

PARTS = {
    "tests.gateway.model_servers": "model servers",
    "workers.main": "workers",
    "muster-gateway": "keeper",
    "plain-envoy.yaml": "Envoy alone",
    "envoy.yaml": "Envoy",
    "lwepp": "picker",
}
"""Names of parts by a piece of their command lines; the first that fits counts."""

OTHERS = "API server"


def seconds() -> Mapping[str, float]:
    """Return what each part has used since its start."""
    used: collections.Counter[str] = collections.Counter()
    for child in psutil.Process().children(recursive=True):
        try:
            command, times = " ".join(child.cmdline()), child.cpu_times()
        except psutil.Error:  # it has ended
            continue
        used[next((name for piece, name in PARTS.items() if piece in command), OTHERS)] += times.user + times.system
    return used


def others() -> float:
    """Return the seconds of all processes that are not ours; what they use is missing here."""
    ours = {psutil.Process().pid, *(child.pid for child in psutil.Process().children(recursive=True))}
    times = (process.info["cpu_times"] for process in psutil.process_iter(["cpu_times"]) if process.pid not in ours)
    return sum(used.user + used.system for used in times if used)


def shares(before: Mapping[str, float], after: Mapping[str, float], requests: int) -> dict[str, float]:
    """Return the milliseconds of each part for a request, the largest first; parts that did nothing are left out."""
    used = {name: 1e3 * (after[name] - before.get(name, 0.0)) / requests for name in after}
    return {name: round(used[name], 3) for name in sorted(used, key=lambda name: -used[name]) if used[name] >= 0.001}
