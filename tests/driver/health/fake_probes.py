"""A probe whose readings a test sets."""

import queue
from collections.abc import Sequence

from dra_driver.probe import probes
from scheduler.core.model.machine_models import catalog

MACHINE = catalog.build_node_of_model("dgx-1v", "node-a")


class Probe:
    """Readings that a test sets."""

    def __init__(self) -> None:
        self.lost: set[str] = set()
        self.news: queue.SimpleQueue[probes.Event] = queue.SimpleQueue()

    def wait(self, timeout_s: float) -> Sequence[probes.Event]:
        try:
            return [self.news.get(timeout=0.02)]
        except queue.Empty:
            return []

    def reading(self, gpu_uuid: str) -> probes.Reading:
        return probes.Reading(gpu_uuid, lost=gpu_uuid in self.lost, recovery_action=None)
