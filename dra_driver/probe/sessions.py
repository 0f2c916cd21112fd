"""Initialises and shuts down NVML, which determines how long the driver keeps the GPUs open.

The start of a session opens every GPU of the node, although nvml.h says otherwise. They stay open until the process has
shut down as many sessions as it started. An open GPU cannot be reset, and no other program can change its MIG mode.

Events reach only a set that lives in an open session, so the driver keeps one. While an administrator needs any GPU it
keeps none, and reads XIDs from `kernel_log`. To do so always was rejected: where no persistence daemon runs, the GPU
driver would reinitialize each GPU for every reading, which takes seconds.
"""

import contextlib
from collections.abc import Iterator

import pynvml  # type: ignore[import-untyped]


def begin() -> None:
    """Begin to use the library, which counts its users itself; raises `NVMLError`."""
    pynvml.nvmlInitWithFlags(pynvml.NVML_INIT_FLAG_NO_GPUS)


def end() -> None:
    """End one use; with the last one all GPUs are detached."""
    with contextlib.suppress(pynvml.NVMLError):  # the GPU driver may be gone, and what its calls raise says more
        pynvml.nvmlShutdown()


@contextlib.contextmanager
def used() -> Iterator[None]:
    """Use the library for some calls."""
    begin()
    try:
        yield
    finally:
        end()
