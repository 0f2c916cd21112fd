"""The checks that prove the driver on a machine's GPUs. They need no cluster, and change no setting."""

import contextlib
from collections.abc import Iterator

from dra_driver import backends, config
from dra_driver.commands.diagnosis import assumptions, cuda_starts, link_matrices
from dra_driver.device_sharing import mig_hardware
from dra_driver.findings import Finding, Verdict
from dra_driver.health import model
from scheduler.core.model import reasons


def matrix(config: config.Config) -> str:
    """Return the output of ``nvidia-smi topo -m``; "" if there is none."""
    return "" if config.simulate else link_matrices.ask(backends.of(config).daemons().programs)


def check(config: config.Config, matrix: str) -> Iterator[Finding]:
    """Check the driver's assumptions, the GPUs' health and links, and that CUDA starts."""
    yield from assumptions.check(config)
    backend = backends.of(config)
    try:
        with contextlib.closing(backend.probe()) as probe:
            found = probe.discover()
            if found.unanswered:
                state = f"no answer from {reasons.format_count(found.unanswered, 'GPU')}"
                yield Finding("health", Verdict.FAIL, state, "reset the GPU, or reboot the machine")
            if config.simulate or not found.topology.gpus:
                return
            for gpu in found.topology.gpus:
                if (health := model.polled(model.Health(gpu.uuid, {}), probe.reading(gpu.uuid), 0)).faults:
                    verdict = Verdict.WARN if health.healthy else Verdict.FAIL
                    yield Finding("health", verdict, f"{gpu.name}: {health.message}", "reset the GPU")
            yield from link_matrices.compare(found, matrix)
            yield from cuda_starts.check(backend.files(), probe, found)
    except (mig_hardware.HardwareError, OSError, ValueError) as error:
        yield Finding(cuda_starts.WHAT, Verdict.FAIL, f"not tried: {error}", "mend that first")
