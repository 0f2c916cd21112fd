"""Released members of `World`, `GangIndex` and `Executor` whose state has another owner now."""

import functools
from collections.abc import Callable, Iterable
from typing import Any

from scheduler.cluster import caches


def _moved(part: str, name: str) -> property:
    return property(
        lambda whole: getattr(getattr(whole, part), name),
        lambda whole, value: setattr(getattr(whole, part), name, value),
    )


wake = _moved("pending", "wake")
moved_pods = _moved("pending", "moved_pods")
moved_claims = _moved("pending", "moved_claims")
moved_pools = _moved("pending", "moved_pools")
fleet_changed = _moved("pending", "fleet_changed")
devices_changed = _moved("pending", "devices_changed")
foreign_changed = _moved("pending", "foreign_changed")
unsettled = _moved("pending", "unsettled")
planned = _moved("plans", "planned")
holders = _moved("plans", "holders")
receivers = _moved("plans", "receivers")
leaving = _moved("plans", "leaving")
kept_volumes = _moved("plans", "kept_volumes")
thought_away = _moved("plans", "thought_away")
rejected_gone = _moved("plans", "rejected_gone")
unreleased = _moved("plans", "unreleased")
with_quota = _moved("admission", "with_quota")
unmade = _moved("admission", "unmade")
on_pool = _moved("claim_index", "on_pool")
standalone = _moved("claim_index", "standalone")
foreign_claims = _moved("claim_index", "foreign_claims")
device_kinds = _moved("claim_index", "device_kinds")
dirty = _moved("pending", "gangs")
starting = _moved("pending", "starting")
members = _moved("plan_index", "holders")
members_node = _moved("plan_index", "planned")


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
