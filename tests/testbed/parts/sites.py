"""Where the programs of a cluster live on this machine."""

import dataclasses
from pathlib import Path

from tests.testbed.machine import process
from tests.testbed.parts import pki


@dataclasses.dataclass(frozen=True, slots=True)
class Site:
    """The folder of a cluster or of one of its nodes, who signs its certificates, its processes, and whether its network is
    its own (see `networks`)."""

    folder: Path
    authority: pki.Authority
    parts: process.Group
    own_network: bool = False

    def below(self, name: str) -> Site:
        """Return the same with a folder inside this one."""
        return dataclasses.replace(self, folder=self.folder / name)
