"""Released members of `World`, `GangIndex` and `Executor` whose state has another owner now."""

import functools
from collections.abc import Callable, Iterable
from typing import Any

from scheduler.compat.members import of_part
from scheduler.inputs.cluster import caches

wake = of_part("pending", "wake")
moved_pods = of_part("pending", "moved_pods")
moved_claims = of_part("pending", "moved_claims")
moved_pools = of_part("pending", "moved_pools")
fleet_changed = of_part("pending", "fleet_changed")
devices_changed = of_part("pending", "devices_changed")
foreign_changed = of_part("pending", "foreign_changed")
unsettled = of_part("pending", "unsettled")
planned = of_part("plans", "planned")
holders = of_part("plans", "holders")
receivers = of_part("plans", "receivers")
leaving = of_part("plans", "leaving")
kept_volumes = of_part("plans", "kept_volumes")
thought_away = of_part("plans", "thought_away")
rejected_gone = of_part("plans", "rejected_gone")
unreleased = of_part("plans", "unreleased")
with_quota = of_part("admission", "with_quota")
unmade = of_part("admission", "unmade")
on_pool = of_part("claim_index", "on_pool")
standalone = of_part("claim_index", "standalone")
foreign_claims = of_part("claim_index", "foreign_claims")
device_kinds = of_part("claim_index", "device_kinds")
dirty = of_part("pending", "gangs")
starting = of_part("pending", "starting")
members = of_part("plan_index", "holders")
members_node = of_part("plan_index", "planned")


def replanned(self: caches.ClusterCache, uid: str) -> None:
    self.plans.listener(uid, "", ())


def unsettle(self: caches.ClusterCache, namespace: str, named: Iterable[str]) -> None:
    self.claim_index.unsettle(namespace, named)


def with_plan_index(init: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Executor.__init__` so that earlier callers may omit `plan_index`, the index of planned pods and claims."""

    @functools.wraps(init)
    def call(self: object, cache: caches.ClusterCache, *args: Any, **kwargs: Any) -> None:
        init(self, cache, *args, **{"plan_index": cache.plans, **kwargs})

    return call


spare = property(lambda kind: not kind.required)
"""A start goes on without any kind that is not required."""
