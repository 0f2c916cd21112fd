"""The session with the library, and how long it holds a GPU.

As nvml.h documents it, the start of a session attaches no GPU. The first lookup of a GPU's handle does, and the GPU
stays
attached until the process has shut down as many sessions as it started. An attached GPU is in use: it cannot be reset,
and a
change of its MIG mode stays pending. Events reach only a set that lives in an open session.

The driver therefore keeps a session for its events. Where an administrator needs a GPU, a process of its own keeps the
session with the other GPUs (`event_processes`), and this one has a session during its calls alone. To do without a
lasting session was rejected: where no persistence daemon runs, the GPU driver would reinitialize each GPU every time,
which takes seconds, and the XIDs between two readings would be lost.
"""

from __future__ import annotations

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
