"""Remembers the settings that remain to be undone on GPUs that did not answer when their claim was unprepared.

A pod ends only once its claims are given back, and an administrator resets a GPU only once its pods have ended; so does the
GPU Operator before it installs a GPU driver. So nothing waits for a GPU that does not answer. What is left on it is undone
before the next claim gets it, or by the sweep.
"""

import contextlib
from pathlib import Path

import structlog

from dra_driver.claims import checkpoints
from dra_driver.device_sharing import driver_programs

log = structlog.get_logger()

FOLDER = "unfinished"
"""In the driver's."""
MODE, SLICES = "compute-mode", "time-slices"
"""Settings that a GPU may still have."""


class UnfinishedGpus:
    """One file for each GPU, with the names of its settings, one a line; MIG instances are found on the GPU itself."""

    def __init__(self, path: Path, programs: driver_programs.Programs) -> None:
        self.path, self._programs = path, programs

    def add(self, gpu_uuid: str, *settings: str) -> None:
        """Note what is left to undo; raises `OSError`."""
        self.path.mkdir(exist_ok=True)
        text = "\n".join(sorted({*self._settings(gpu_uuid), *settings}))
        checkpoints.replace_file(self.path / gpu_uuid, text.encode(), "unfinished")

    def gpus(self) -> frozenset[str]:
        """Return the UUIDs of the GPUs on which something is left."""
        with contextlib.suppress(FileNotFoundError):
            return frozenset(path.name for path in self.path.iterdir() if path.name.startswith("GPU-"))
        return frozenset()

    def _settings(self, gpu_uuid: str) -> list[str]:
        with contextlib.suppress(FileNotFoundError):
            return (self.path / gpu_uuid).read_text(errors="replace").split()
        return []

    async def finish(self, gpu_uuid: str) -> None:
        """Set back the settings of a GPU, which is locked, and forget it.

        Raises
        ------
        SharingError
            The GPU still does not take them.
        """
        settings = self._settings(gpu_uuid)
        if SLICES in settings:
            await driver_programs.set_time_slices(self._programs, gpu_uuid, 0)
        elif MODE in settings:
            await driver_programs.set_compute_mode(self._programs, gpu_uuid, driver_programs.DEFAULT)
        (self.path / gpu_uuid).unlink(missing_ok=True)
        log.info("what was left on a GPU is undone", gpu=gpu_uuid, settings=settings)
