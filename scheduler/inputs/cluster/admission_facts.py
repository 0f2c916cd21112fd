"""Facts that decide how pods are admitted and get nodes, and that no watch reports."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from scheduler.core.model import queue_controls
from scheduler.inputs.cluster import informer_store

MOST_ASKED = 10_000
"""Users choose the names in `AdmissionFacts.asked`. Once it has so many, every change of tenants concerns all gangs."""


@dataclass(slots=True, eq=False)
class AdmissionFacts:
    """What a replica has learned from its configuration and from its own requests to the API server.

    Attributes
    ----------
    with_quota : frozenset of str
        The tenants that have a quota.
    tenant_namespaces : Mapping of tenant to tuple of str
        For each Tenant object and each tenant of the quota file, the namespaces whose pods may use it.
    adds_tolerations : bool
        Whether the API server was found to run the ExtendedResourceToleration admission plugin.
    unmade : dict of key to str
        The API server's error for each claim template that the leader failed to create.
    autoscaler : str
        The name of the cluster's node autoscaler, or "" if none is known.
    webhook_up : bool or None
        Whether the webhook answered the leader's last probe, or None if there was none.
    may_suspend : bool
        Whether the scheduler has the permission to suspend Jobs.
    has_unread_quota_file : bool
        Whether the scheduler has a quota file that this process can't read, so that any name may be a tenant of that file.
    managed_since : dict of namespace UID to timestamp
        When a leader first saw each managed namespace with its label. Only the leader has this.
    asked : set of (namespace, tenant)
        The tenants that a namespace has named, and with "" those whose quota was looked up for a PodGroup's queue.
    """

    with_quota: frozenset[str] = frozenset()
    tenant_namespaces: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    adds_tolerations: bool = False
    unmade: dict[informer_store.Key, str] = field(default_factory=dict)
    autoscaler: str = ""
    webhook_up: bool | None = None
    asked: set[tuple[str, str]] = field(default_factory=set)
    may_suspend: bool = field(default=False, init=False)
    has_unread_quota_file: bool = field(default=False, init=False)
    managed_since: dict[str, str] = field(default_factory=dict, init=False)
    stops: tuple[queue_controls.QueueStop, ...] = field(default=(), init=False)
    overrides: dict[str, queue_controls.PriorityOverride] = field(default_factory=dict, init=False)

    def set_managed_since(self, times: dict[str, str]) -> None:
        self.managed_since = times

    def set_stops(self, stops: Iterable[queue_controls.QueueStop]) -> None:
        self.stops = tuple(stops)

    def set_overrides(self, overrides: Iterable[queue_controls.PriorityOverride]) -> None:
        """Store the overrides by the UIDs of their workloads. Of several for one workload, the last counts."""
        self.overrides = {each.workload.uid: each for each in overrides}

    def note_asked(self, namespace: str, tenant: str) -> None:
        if len(self.asked) < MOST_ASKED:
            self.asked.add((namespace, tenant))

    def set_tenants(self, with_quota: Iterable[str], namespaces: Mapping[str, tuple[str, ...]]) -> bool:
        """Store the tenants and their permitted namespaces, and return whether they changed."""
        before = self.with_quota, self.tenant_namespaces
        self.with_quota, self.tenant_namespaces = frozenset(with_quota), namespaces
        return before != (self.with_quota, self.tenant_namespaces)

    def set_adds_tolerations(self, enabled: bool) -> None:
        self.adds_tolerations = enabled

    def set_autoscaler(self, name: str) -> None:
        self.autoscaler = name

    def set_may_suspend(self, allowed: bool) -> None:
        self.may_suspend = allowed

    def set_has_unread_quota_file(self, has_file: bool) -> None:
        self.has_unread_quota_file = has_file

    def set_webhook_up(self, is_up: bool | None) -> None:
        self.webhook_up = is_up

    def set_template_error(self, key: informer_store.Key, why: str) -> None:
        self.unmade[key] = why

    def clear_template_error(self, key: informer_store.Key) -> None:
        self.unmade.pop(key, None)
