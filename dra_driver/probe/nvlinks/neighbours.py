"""Detects missing NVLinks and fabrics by comparing a GPU with the latest readings of the node's other GPUs."""

from collections.abc import Callable, Collection
from dataclasses import replace

from dra_driver.probe import calls, gpus, probes
from dra_driver.probe.nvlinks import fabrics, links

STATE = "nvmlDeviceGetNvLinkState"


class Neighbours:
    """NVLink ports and fabrics by GPU UUID; may be used from several threads, since values are replaced whole."""

    def __init__(self) -> None:
        self._ports: dict[str, links.Ports] = {}
        self._fabrics: dict[str, bool] = {}
        self._addresses: dict[str, str] = {}
        self._switches = False
        self._expected: frozenset[str] = frozenset()
        self._here: frozenset[str] = frozenset()

    def discovered(self, survey: gpus.Survey, *, switches: bool = False) -> None:
        """Take over what a discovery read; `switches` are seen on the PCI bus before any link is up."""
        self._switches = switches
        self._addresses |= {gpu.uuid: gpu.pci_bus_id for gpu in survey.gpus}
        self._here = frozenset(gpu.pci_bus_id for gpu in survey.gpus)
        self._fabrics |= survey.fabrics
        for uuid, ports in survey.ports.items():
            self._keep(uuid, ports)

    def expect(self, bus_ids: Collection[str]) -> None:
        """Take over PCI addresses of GPUs that may not answer, and perhaps never did in this process."""
        self._expected |= frozenset(bus_ids)

    def _keep(self, uuid: str, ports: links.Ports) -> links.Ports:
        """Keep the states, with the other ends that were known already: an inactive link has none."""
        old = self._ports.get(uuid, links.Ports())
        self._ports[uuid] = replace(ports, remotes={**old.remotes, **ports.remotes})
        return self._ports[uuid]

    def compared(
        self, reading: probes.Reading, answers: calls.Answers, others: Callable[[], tuple[bool, Collection[str]]]
    ) -> probes.Reading:
        """Return a reading with the links that are down, and whether other GPUs have a fabric.

        Parameters
        ----------
        others : function
            Returns whether any GPU of the node is in MIG mode, where the states of links mean nothing, and the lost GPUs, to
            which links are down at both ends. Asked only where a link is down.
        """
        uuid = reading.gpu_uuid
        self._fabrics[uuid] = reading.fabric_state == fabrics.COMPLETED and not reading.fabric_status
        known = self._ports.get(uuid, links.Ports())
        reading = replace(
            reading,
            fabric_of_peers=any(done for other, done in dict(self._fabrics).items() if other != uuid),
            switched=self._switches or any(kind == links.SWITCH for kind, _ in known.remotes.values()),
        )
        states = answers.call(STATE, lambda: gpus.states(answers.handle))
        if states is None or not any(states):
            return reading
        cut, lost = others() if states[1] else (False, ())
        if cut:
            return reading
        own = self._keep(uuid, links.Ports(*states))
        peers = [ports for other, ports in dict(self._ports).items() if other != uuid and other not in lost]
        excused: frozenset[int] = frozenset()
        # Behind switches, links stay up whichever GPU is missing.
        if not (reading.switched or any(ports.switched for ports in peers)):
            excused = own.excused({self._addresses.get(gpu, "") for gpu in lost} | (self._expected - self._here))
        return replace(
            reading,
            links_down=tuple(sorted(own.missing(peers) - excused)),
            links_active=tuple(sorted(own.active)),
            links_excused=tuple(sorted(excused)),
        )
