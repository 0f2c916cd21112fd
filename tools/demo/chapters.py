"""What the demo has found. The terminal and the report show the same values."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.core.model import nodes

MUSTER, FIRST_FIT = "Muster", "First fit (model)"


@dataclass(frozen=True, slots=True)
class NodeState:
    """A node as its ResourceSlices describe it, with the device names of each pod.

    `chosen` has the pods that the chapter is about, and `others` the pods that were running before them.
    """

    machine: nodes.NodeTopology
    others: Mapping[str, Sequence[str]] = field(default_factory=dict)
    chosen: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def chosen_devices(self) -> list[str]:
        return [device for own in self.chosen.values() for device in own]


@dataclass(frozen=True, slots=True)
class Panel:
    """One side of a chapter: a scheduler's choice, or a rack. `result` describes it in words."""

    title: str
    states: Sequence[NodeState]
    result: str


@dataclass(frozen=True, slots=True)
class Chapter:
    """One step of the demo.

    `transcript` is a command with its output, and `outcome` a sentence that follows the panels.
    Only the report has the `note`, and only the terminal has the `drawing`, which replaces the pictures.
    """

    situation: str
    panels: Sequence[Panel] = ()
    transcript: str = ""
    outcome: str = ""
    note: str = ""
    drawing: str = ""

    @property
    def is_comparison(self) -> bool:
        return any(panel.title == FIRST_FIT for panel in self.panels)
