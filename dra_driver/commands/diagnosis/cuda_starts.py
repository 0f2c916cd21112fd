"""Starts CUDA on each idle GPU, with the libraries that a claim's containers would get and under their names there."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from dra_driver.commands.diagnosis import assumptions, cuda_client
from dra_driver.containers import driver_libraries, host_files
from dra_driver.findings import Finding, Verdict
from dra_driver.probe import probes
from scheduler.core.model import devices

WHAT = "cuda"
START_S = 120.0


def check(files: host_files.HostFiles, probe: probes.Probe, found: probes.Discovered) -> Iterator[Finding]:
    """Allocate a MiB on each GPU. One with processes is left alone, because a context takes memory from them."""
    libraries = list(driver_libraries.libraries(files.driver, found.driver_release))
    if (cuda := driver_libraries.cuda(libraries)) is None:
        yield Finding(WHAT, Verdict.FAIL, *driver_libraries.lack(files.driver, found.driver_release))
        return
    with tempfile.TemporaryDirectory(prefix="muster-") as root:
        for library in libraries:
            for path in library.container_paths:
                link = Path(root + path)
                link.parent.mkdir(parents=True, exist_ok=True)
                link.symlink_to(library.file)
        folder = Path(root + cuda.container_paths[0]).parent
        for gpu in found.topology.gpus:
            reading = probe.reading(gpu.uuid)
            if reading.processes:
                yield Finding(WHAT, Verdict.WARN, f"{gpu.name}: not tried: it has processes", "repeat when it is idle")
            elif reading.mig_mode:
                yield Finding(WHAT, Verdict.WARN, f"{gpu.name}: not tried: it is in MIG mode", "repeat without it")
            else:
                yield _start(gpu, folder)


def _start(gpu: devices.Gpu, folder: Path) -> Finding:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CUDA_")}
    search = ":".join(filter(None, (str(folder), environment.get("LD_LIBRARY_PATH"))))
    environment |= {"CUDA_VISIBLE_DEVICES": gpu.uuid, "LD_LIBRARY_PATH": search}
    command = [sys.executable, "-I", cuda_client.__file__, str(folder / "libcuda.so.1"), "1"]
    try:
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=START_S, check=False)
    except subprocess.TimeoutExpired:
        problem = f"CUDA does not start within {START_S:.0f} s"
    else:
        if done.stdout == "0":
            return Finding(WHAT, Verdict.OK, f"{gpu.name}: starts with a claim's libraries, and allocates memory")
        said = done.stderr.strip().rpartition("\n")[2] or f"the process ends with status {done.returncode}"
        problem = f"an allocation fails with error {done.stdout}" if done.stdout else said
    return Finding(WHAT, Verdict.FAIL, f"{gpu.name}: {problem}", f"if other CUDA programs work, {assumptions.REPORT}")
