"""Asks the real allocators, which run as Go programs, for the devices of one pod on one node."""

import atexit
import functools
import json
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from benchmarks import figure
from benchmarks.devices.cases import Case
from scheduler.core.model import claims, distances
from scheduler.core.model.resource_slices import node_slices
from tests.testbed import build

PCIE_LINK_TYPES = {
    distances.Distance.SYS: 1,
    distances.Distance.NODE: 2,
    distances.Distance.PHB: 3,
    distances.Distance.PXB: 4,
    distances.Distance.PIX: 5,
}
"""The values of go-gpuallocator's `P2PLinkType`. That of n NVLinks is `NO_NVLINK` + n."""

NO_NVLINK = 6


def programs() -> tuple[Path, Path]:
    """Return the programs of Kubernetes' and of NVIDIA's allocator, which are built on first use."""
    report = functools.partial(print, file=sys.stderr)
    try:
        return build.structured_allocator(report), build.gpu_allocator(report)
    except build.CannotBuild as error:
        raise figure.Missing(str(error)) from error


class _Program:
    """A program that answers each line of JSON with another. Equal questions are asked only once."""

    def __init__(self, path: Path, machine: object) -> None:
        self._process = subprocess.Popen([path], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._answers: dict[str, Any] = {}
        atexit.register(self._process.communicate)
        print(json.dumps(machine), file=self._process.stdin, flush=True)

    def ask(self, **question: object) -> Any:
        line = json.dumps(question)
        if line not in self._answers:
            assert self._process.stdout is not None
            print(line, file=self._process.stdin, flush=True)
            self._answers[line] = json.loads(self._process.stdout.readline())
        return self._answers[line]


def structured(case: Case, allocated: Iterable[str], claim: object) -> dict[str, str]:
    """Return the devices that kube-scheduler allocates from the slices of Muster's driver, each with its request.

    The DeviceClasses are `gpu`, `nic` and the names of the MIG profiles. The result is empty if the claim does not fit.
    """
    results = _structured(case).ask(allocated=sorted(allocated), claim=claim)
    return {result["device"]: result["request"] for result in results}


def device_plugin(case: Case, free: Iterable[int], count: int) -> tuple[int, ...]:
    """Return the GPUs that NVIDIA's device plugin prefers, if the kubelet lists the free ones by index."""
    return tuple(_device_plugin(case).ask(free=sorted(free), count=count))


@functools.cache
def _structured(case: Case) -> _Program:
    machine = case.machine()

    def device_class(name: str, attribute: str) -> object:
        expression = f"device.attributes['{claims.DRIVER}'].?{attribute}.orValue('') == '{name}'"
        return {"metadata": {"name": name}, "spec": {"selectors": [{"cel": {"expression": expression}}]}}

    classes = [device_class(kind, "type") for kind in ("gpu", "nic")]
    classes += [device_class(profile.name, "profile") for profile in machine.gpus[0].model.mig]
    slices = node_slices.encode_node_as_slices(machine, features=node_slices.SliceFeatures(consumable=False))
    return _Program(programs()[0], {"slices": slices, "classes": classes})


@functools.cache
def _device_plugin(case: Case) -> _Program:
    machine = case.machine()

    def links(a: int, b: int) -> list[object]:
        pcie, nvlinks = distances.pcie_distance(machine.gpus[a], machine.gpus[b]), machine.nvlink_count_matrix()[a][b]
        return [{"type": PCIE_LINK_TYPES[pcie]}, *[{"type": NO_NVLINK + nvlinks}] * bool(nvlinks)]

    gpus = range(len(machine.gpus))
    return _Program(programs()[1], [[links(a, b) for b in gpus] for a in gpus])
