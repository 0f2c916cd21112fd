"""The kinds of API objects that operators read. The mirror's watches, its wake-ups and the chart's RBAC derive from them."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Generic, TypeVar

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject

Value = TypeVar("Value")


class Affects(Enum):
    """Which gangs are evaluated again when an object changes."""

    OWNED = auto()
    """Those whose owner has the object's name, or the value of its `WatchedKind.label`."""
    MEMBERS = auto()
    """Those of the pods that name it in ``spec.schedulingGroup``."""
    LABELLED = auto()
    """Those of the pods that name it in a label or annotation."""
    NAMESPACE = auto()
    """Those of all pods in its namespace that name a group."""
    GROUPS = auto()
    """Those of all pods that name a group."""
    TIERS = auto()
    """The same, but only if it is the first or the last object of its `outlines.Objects.tiers`."""


def _whole(item: JsonDict) -> Any:
    return item


@dataclass(frozen=True)
class WatchedKind(Generic[Value]):
    """A kind of API objects. If the cluster does not serve it, it is watched once it is installed.

    Attributes
    ----------
    versions : tuple of str
        The first that the cluster serves is watched.
    purpose : str
        Why Muster needs the permission; the comment in the ClusterRole.
    kind : str
        Its name for `outlines.Objects.get`, "" if `read` returns no JSON object. A prefix tells the PodGroups apart.
    alias : str
        Its name in the mirror and in metrics, if that is not the `plural`.
    read : callable
        Projects an object to what the mirror keeps of it.
    required, spare, label
        As in `mirror.Kind`.
    pod_group : callable
        Returns the group that an object's pods name, and how many of them run at once: this decides their gang.
    """

    group: str
    plural: str
    versions: tuple[str, ...]
    purpose: str
    kind: str = ""
    alias: str = ""
    affects: Affects = Affects.OWNED
    read: Callable[[JsonDict], Value] = _whole
    required: bool = False
    spare: bool = False
    label: str = ""
    pod_group: Callable[[JsonObject | None], tuple[str, int]] = lambda _: ("", 0)

    @property
    def store(self) -> str:
        """Return its name in the mirror."""
        return self.alias or self.plural

    @property
    def api_version(self) -> str:
        """Return its preferred API version."""
        return f"{self.group}/{self.versions[0]}"

    @property
    def api_kind(self) -> str:
        """Return the ``kind`` of its objects in manifests, which has no prefix."""
        return "PodGroup" if self.plural == "podgroups" else self.kind
