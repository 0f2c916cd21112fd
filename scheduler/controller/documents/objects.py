"""Track the last accepted version of each custom resource of one kind."""

import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents import interfaces

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Version[Value]:
    """An accepted version of a custom resource's spec, with its parsed value."""

    uid: str
    generation: int
    spec: JsonDict
    value: Value


@dataclass(slots=True, eq=False)
class Objects[Value]:
    """The validation state of all custom resources of one kind.

    Attributes
    ----------
    accepted : dict of name to Version
        Each object's last accepted version, oldest object first.
    problems : dict of name to str
        Why an object's current spec is rejected.
    quarantined : dict of name to str
        The exception that each of these objects has caused. Only an earlier version of it can be in force.
    """

    kind: interfaces.Kind[Value]
    accepted: dict[str, Version[Value]] = field(default_factory=dict)
    problems: dict[str, str] = field(default_factory=dict)
    quarantined: dict[str, str] = field(default_factory=dict)

    def values(self) -> dict[str, Value]:
        """Return the last valid parsed spec of each custom resource, by name."""
        return {name: version.value for name, version in self.accepted.items()}

    def evaluate(self, items: Iterable[JsonDict]) -> None:
        """Validate the current objects and update `accepted` and `problems`. An invalid one keeps its last good version."""
        present = {item["metadata"]["name"]: item for item in sorted(items, key=_age)}
        accepted = {name: last for name, item in present.items() if (last := self._last(name, item))}
        problems: dict[str, str] = {}
        pending = [name for name in present if name not in accepted or not _is_present(accepted[name], present[name])]
        while True:  # accepting one object may resolve an older object's conflict
            problems = {name: why for name in pending if (why := self._accept(name, present[name], accepted))}
            if len(problems) == len(pending):
                break
            pending = list(problems)
        for name, problem in problems.items():
            if problem != self.problems.get(name):
                log.warning("document refused", problem=problem, last_accepted_stays=name in accepted)
        for name, version in accepted.items():
            if version is not self.accepted.get(name):
                log.info("document in force", kind=self.kind.name, name=name, generation=version.generation)
        self.accepted, self.problems = {name: accepted[name] for name in present if name in accepted}, problems

    def _accept(self, name: str, item: JsonDict, accepted: dict[str, Version[Value]]) -> str:
        """Validate an object's current spec and store it in `accepted`. Return the error message, or "" on success."""
        metadata, spec = item["metadata"], spec_of(item)
        if site := self.quarantined.get(name):
            return (
                f"{self.kind.name} {name}: ignored after an internal error ({site}); the scheduler's log has the cause"
            )
        try:
            value = self.kind.read_object(name, spec)
            self.kind.check(name, value, {other: each.value for other, each in accepted.items() if other != name})
        except bad_input.BadInput as error:
            return self.kind.refusal(name, error)
        except Exception as error:  # a parser bug must not crash-loop every replica
            log.exception("document not read", kind=self.kind.name, name=name)
            return f"{self.kind.name} {name}: can't be read ({type(error).__name__}); the scheduler's log has the cause"
        accepted[name] = Version(metadata["uid"], metadata.get("generation", 0), spec, value)
        return ""

    def _last(self, name: str, item: JsonDict) -> Version[Value] | None:
        """Return a custom resource's last valid spec, from memory or from the status that a leader wrote, or None."""
        uid, status, own = item["metadata"]["uid"], item.get("status") or {}, self.accepted.get(name)
        generation = status.get("acceptedGeneration", 0)
        if own is not None and own.uid == uid and own.generation >= generation:
            return own
        if "accepted" in status and not (name in self.quarantined and status["accepted"] == spec_of(item)):
            with contextlib.suppress(bad_input.BadInput):  # a later release may have written it
                return Version(uid, generation, status["accepted"], self.kind.read_object(name, status["accepted"]))
        return None


def spec_of(item: Mapping[str, Any]) -> JsonDict:
    return item.get("spec") or {}


def _is_present(version: Version[Any], item: JsonDict) -> bool:
    return (version.generation, version.spec) == (item["metadata"].get("generation", 0), spec_of(item))


def _age(item: JsonDict) -> tuple[str, str]:
    return item["metadata"].get("creationTimestamp", ""), item["metadata"]["name"]
