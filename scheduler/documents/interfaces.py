"""What a kind of document declares, and what it may use of the scheduler."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

import pydantic

from scheduler.cluster import world
from scheduler.common import bad_input, document
from scheduler.common.apiserver import paths
from scheduler.gang import decision_machine, events
from scheduler.model import names

Value = TypeVar("Value")


class DocumentError(bad_input.BadInput):
    """A document was refused."""


class Loop(Protocol):
    """The control loop, as far as documents need it."""

    known: world.World

    @property
    def clock(self) -> Callable[[], float]: ...

    @property
    def machine(self) -> decision_machine.Machine: ...

    def reconfigure(self, event: events.Event, now: float) -> None:
        """Log and decide an event that changes the rules, and evaluate the waiting gangs again."""


class InForce(Protocol):
    """The accepted documents."""

    def objects(self, kind: Kind[Value]) -> Mapping[str, Value]:
        """Return the custom resources of a kind by name, the oldest first."""

    def file(self, kind: Kind[Value]) -> Value | None:
        """Return the file of a kind, if the scheduler was given one."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column of ``kubectl get``."""

    name: str
    type: str
    json_path: str


@dataclass(frozen=True, slots=True)
class Resource:
    """The cluster-scoped custom resource of a kind.

    Attributes
    ----------
    spec, status : pydantic model
        Their schemas become the CRD, and the descriptions of their fields ``kubectl explain``. `status` has only the
        fields that `Kind.status` adds.
    """

    plural: str
    spec: type[pydantic.BaseModel]
    description: str
    status: type[pydantic.BaseModel] | None = None
    columns: tuple[Column, ...] = ()

    @property
    def name(self) -> str:
        """Return the name of the CRD, which is also that of its store in the mirror."""
        return f"{self.plural}.{names.GROUP}"

    def path(self, name: str = "", subresource: str = "") -> str:
        """Return the API path of the collection, or of one object."""
        return paths.of(names.API_VERSION, self.plural, "", name, subresource)


@dataclass(frozen=True, slots=True, eq=False)
class Kind(Generic[Value]):
    """A kind of document.

    Attributes
    ----------
    read : callable
        Returns the value of a document, or raises BadInput. It reads no clock: a later leader has to accept the same.
    apply : callable
        Brings the machine in line with the documents in force. Called in the control loop of every replica: before running
        gangs are adopted if the kind has documents, and after each change. Any object may have been deleted.
    option : str
        The setting that names a file of this kind; "" for none.
    is_file : callable
        Whether a value of that setting is a path.
    check : callable
        Gets an object's name and value and the other objects in force; raises BadInput if they contradict each other.
        The webhook may not know an object yet that was applied a moment ago, so a missing one is no contradiction.
    admit : callable
        For the webhook only, on any replica: returns warnings, or raises BadInput.
    status : callable, optional
        Returns further fields of an accepted object's status; ``conditions`` need no ``lastTransitionTime``.
    """

    name: str
    read: Callable[[document.Document], Value]
    apply: Callable[[Loop, InForce, float], None]
    resource: Resource | None = None
    option: str = ""
    is_file: Callable[[str], bool] = bool
    check: Callable[[str, Value, Mapping[str, Value]], None] = lambda *_: None
    admit: Callable[[Loop, str, Value], Sequence[str]] = lambda *_: ()
    status: Callable[[Loop, str, Value], Mapping[str, Any]] | None = None

    def read_object(self, name: str, spec: object) -> Value:
        """Return the value of a custom resource.

        Raises
        ------
        BadInput
        """
        content = {"apiVersion": names.API_VERSION, "kind": self.name, "metadata": {"name": name}, "spec": spec}
        return self.read(document.of(f"{self.name} {name}", content, DocumentError))

    def refusal(self, name: str, error: bad_input.BadInput) -> str:
        """Return the message of an error about an object, which names that object."""
        error.file = error.file or f"{self.name} {name}"
        return str(error)
