"""Prints what a library answers to some calls, and how many of its four GPUs are open after each."""

import ctypes
import json
import os
import sys
from collections.abc import Callable
from pathlib import Path

import pynvml

from dra_driver.commands.diagnosis import assumptions
from dra_driver.probe import nvml, roots
from tests.driver.hardware import state


def opened() -> int:
    if "KERNEL_MOCK" in os.environ:
        return len(assumptions.open_gpus(Path("/proc/self")))
    with state.changed(Path(os.environ["MUSTER_NVML_STATE"])) as mock:
        return sum(client.attached.bit_count() for client in mock.client)


def main(library: str, root: str) -> None:
    ctypes.CDLL(library, mode=ctypes.RTLD_GLOBAL)
    rows, handle = {}, pynvml.nvmlDeviceGetHandleByIndex

    def note(what: str, call: Callable[[], object]) -> None:
        try:
            answer = call()
        except pynvml.NVMLError as error:
            answer = f"error {error.value}"
        rows[what] = [answer, opened()]

    for flags in range(4):
        note(f"init {flags}", lambda flags=flags: pynvml.nvmlInitWithFlags(flags))
        note(f"count {flags}", pynvml.nvmlDeviceGetCount)
        note(f"minor {flags}", lambda: pynvml.nvmlDeviceGetMinorNumber(handle(2)))
        note(f"shutdown {flags}", pynvml.nvmlShutdown)
    note("count without a session", pynvml.nvmlDeviceGetCount)
    note("two sessions", lambda: [pynvml.nvmlInit(), pynvml.nvmlInit()])
    note("a fifth GPU", lambda: bool(handle(4)))
    note(
        "by UUID",
        lambda: pynvml.nvmlDeviceGetIndex(pynvml.nvmlDeviceGetHandleByUUID(pynvml.nvmlDeviceGetUUID(handle(1)))),
    )
    note("first shutdown", pynvml.nvmlShutdown)
    note("second shutdown", pynvml.nvmlShutdown)
    probe = nvml.NvmlProbe(roots.Root(Path(root)), "node")
    for what, released in (("watching", ()), ("released", {"any"}), ("taken back", ())):
        probe.detach(released)
        note(what, lambda: probe.wait(0.01))
    note("closed", probe.close)
    print(json.dumps(rows))


if __name__ == "__main__":
    main(*sys.argv[1:])
