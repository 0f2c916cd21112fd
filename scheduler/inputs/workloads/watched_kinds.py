"""The kinds of API objects that operators read. The watches, the wake-ups and the chart's RBAC derive from them."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject


class Affects(Enum):
    """Which gangs are evaluated again when an object changes."""

    OWNED = auto()
    """Gangs whose owner is named like the object, or like the value of its `WatchedKind.label`."""
    MEMBERS = auto()
    """Gangs with pods that reference the object in ``spec.schedulingGroup``."""
    LABELLED = auto()
    """Gangs with pods that reference the object in a label or annotation."""
    NAMESPACE = auto()
    """All gangs in the object's namespace whose pods belong to a pod group."""
    GROUPS = auto()
    """All gangs whose pods belong to a pod group."""
    TIERS = auto()
    """Like `GROUPS`, but only if the change adds or removes a network tier (`gang_specs.Objects.tiers`)."""


@dataclass(frozen=True, slots=True)
class Failure:
    """What a job's status must say so that its controller ends it as failed.

    Attributes
    ----------
    condition : str
        The type of the condition to add.
    state_field, time_field : str
        The fields of the status, if any, that must hold that type, and the time of the failure.
    """

    condition: str = "Failed"
    state_field: str = ""
    time_field: str = ""


def _whole(item: JsonDict) -> Any:
    return item


@dataclass(frozen=True)
class WatchedKind[Value]:
    """A kind of API object that an operator needs watched.

    If the cluster lacks it, the watch starts once it is installed.

    Attributes
    ----------
    versions : tuple of str
        The first version that the cluster serves is watched.
    purpose : str
        Why Muster needs the RBAC permission. It becomes a comment in the ClusterRole.
    kind : str
        The name for `gang_specs.Objects.get`, or "" if `read` does not return JSON. PodGroup kinds have distinguishing
        prefixes.
    alias : str
        The name in the informer store and in metrics, if it differs from `plural`.
    read : callable
        Converts an object to its cached form.
    required, label
        As in `informer_store.Kind`.
    pod_group : callable
        Returns the pod group of an object's pods and how many of them run at once, which determines their gang.
    failure : Failure or None
        How to fail a job of this kind. It gives Muster the permission to write the objects' status.
    suspends : bool
        Whether Muster evicts a whole job of this kind through ``spec.suspend``. It gives the permission to patch it.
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
    label: str = ""
    pod_group: Callable[[JsonObject | None], tuple[str, int]] = lambda _: ("", 0)
    failure: Failure | None = None
    suspends: bool = False

    @property
    def store(self) -> str:
        """Return the name under which this kind's objects are stored in the watch cache."""
        return self.alias or self.plural

    @property
    def api_version(self) -> str:
        """Return the preferred API version as ``group/version``."""
        return f"{self.group}/{self.versions[0]}"

    @property
    def api_kind(self) -> str:
        """Return the ``kind`` as it appears in manifests, without the prefix that distinguishes PodGroups internally."""
        return "PodGroup" if self.plural == "podgroups" else self.kind
