"""What the leader remembers about the replicas of services beside their gangs."""

from dataclasses import dataclass, field

from scheduler.core.model.gangs import ServiceName
from scheduler.inputs.objects import pods


@dataclass(slots=True)
class Vacancy:
    """A replica whose pods have ended or are terminating, and whose place is reserved for a replacement.

    `service` is the lineage of its service, if that has one.
    `pods_removed_at` is when its pods were gone. `due_at` is since when nothing has kept the controller from replacing it.
    """

    service: ServiceName
    replica: str
    since: float
    pods_removed_at: float | None = None
    due_at: float | None = None


@dataclass(slots=True, eq=False)
class ServiceRecords:
    """Both mappings are keyed by the names of gangs in the decision machine.

    `bypassing` has, by UID, the pods of managed namespaces that got their devices without Muster.
    """

    vacancies: dict[str, Vacancy] = field(default_factory=dict)
    bypassing: dict[str, dict[str, pods.Pod]] = field(default_factory=dict)

    def vacancies_of(self, service: ServiceName) -> list[str]:
        """Return the gangs whose places are reserved for a service, oldest first."""
        return [key for key, each in self.vacancies.items() if each.service == service]
