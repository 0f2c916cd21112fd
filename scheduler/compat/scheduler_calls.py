"""Adapters with the signatures of release 0.1.0 for scheduler functions, and released back-off constants."""

from collections.abc import Callable, Container, Iterator
from types import SimpleNamespace
from typing import Any

from scheduler.common.apiserver import timestamps
from scheduler.compat import search_calls
from scheduler.controller.kueue import check_controller
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.controller.lifecycle.views.planning import plan_builder
from scheduler.controller.messages import resource_quotas
from scheduler.controller.writer import event_recorder, evictors, fenced_client
from scheduler.core.gang import events
from scheduler.core.gang.parts import run_times
from scheduler.core.gang.preemption import candidates, eviction_contexts, eviction_offers, move_search
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import bandwidths, searches
from scheduler.core.placement.evictions import defragmentation, preemption, victim_search
from scheduler.core.placement.packing import bound_gangs, default_rule, role_choice
from scheduler.inputs.claims import claim_drivers, device_assignment, device_catalog
from scheduler.inputs.cluster import foreign_usage

CHECK_AGAIN_S = (check_controller.PAUSES.first_s, check_controller.PAUSES.longest_s)
EVENT_AGAIN_S = event_recorder.PAUSES.first_s
EVICTION_AGAIN_S = (evictors.PAUSES.first_s, evictors.PAUSES.longest_s)
FIRST_WAIT_S, LONGEST_WAIT_S = fenced_client.PAUSES.first_s, fenced_client.PAUSES.longest_s
GANG_PREFIXES = (
    "jobset-",
    "job-",
    "lws-",
    "podgroup-",
    "sigs-podgroup-",
    "kueue-podgroup-",
    "gang-",
    "pod-",
    "workload-",
)
POD_SLOTS = reasons.Reason.PODS


def run_time_in_words(expected_s: float | None) -> str:
    """Return a message that gives a gang's expected run time."""
    if expected_s is None:
        return "the run time of this gang is unknown"
    return f"this gang is expected to run {run_times.span(expected_s)}"


def timestamp(now: float) -> str:
    """Format a Unix time as a Kubernetes timestamp, in whole seconds."""
    return timestamps.timestamp(now)


def _named(names: str, given: tuple[Any, ...], named: dict[str, Any]) -> dict[str, Any]:
    """Merge positional and keyword arguments into one dict, with the released defaults for `tiers` and `within`."""
    return {"tiers": bandwidths.DEFAULT, "within": 0} | dict(zip(names.split(), given, strict=False)) | named


def _search(call: dict[str, Any]) -> searches.Search:
    return searches.Search(call["snapshot"], call["score"], call["tiers"], call["within"])


def choose_nodes(*given: Any, **named: Any) -> role_choice.Chosen | None:
    """Choose nodes for the pods of one role. Takes the arguments of release 0.1.0."""
    call = _named("snapshot pod held need score tiers within", given, named)
    return role_choice.choose(_search(call), call["pod"], call["held"], call["need"])


def place_bound(*given: Any, **named: Any) -> Any:
    """Place a gang, starting with the roles that have preassigned domains. Takes the arguments of release 0.1.0."""
    call = _named("snapshot gang score tiers within others", given, named)
    others = call["others"]
    return bound_gangs.place_beside(
        _search(call), call["gang"], lambda search, rest: others(search.snapshot, rest, search.within)
    )


def opportunity_cost(*given: Any, **named: Any) -> list[default_rule.Scored]:
    """Return scored distributions of a role's pods over nodes, cheapest first. Takes the arguments of release 0.1.0."""
    call = _named("snapshot pod held need gangs tiers within", given, named)
    policy = SimpleNamespace(spec=SimpleNamespace(gangs=call["gangs"]))  # all that the rule reads of a scoring
    return default_rule.ranked(
        _search(call | {"score": SimpleNamespace(policy=policy)}), call["pod"], call["held"], call["need"]
    )


def defragment(*given: Any, **named: Any) -> Any:
    """Plan moves of running gangs, of any priority, that let a gang fit. Takes the arguments of release 0.1.0."""
    call = _named("snapshot gang score running tiers most trials", given, named)
    limits = (call.get(name, victim_search.NO_LIMIT) for name in ("most", "trials"))
    return defragmentation.find_moves(_search(call), call["gang"], call["running"], *limits)


def moves(*given: Any, **named: Any) -> defragmentation.Defragmentation | None:
    """Find running gangs to move so that a waiting gang fits, or return None. Takes the arguments of release 0.1.0."""
    call = _named("snapshot gang score held tiers before", given, named)
    return move_search.find_moves(
        _search(call), call["gang"], eviction_contexts.EvictionContext(call["held"], quotas.Ledger({}), call["before"])
    )


def victims(*given: Any, **named: Any) -> Any:
    """Return the sets of gangs that a gang could preempt, in the order to try. Takes the arguments of release 0.1.0."""
    call = _named("gang held ledger", given, named)
    return candidates.victim_sets(call["gang"], eviction_contexts.EvictionContext(call["held"], call["ledger"]))


def offer(*given: Any, **named: Any) -> eviction_offers.Offer | None:
    """Propose a preemption or move that lets a gang start, or return None. Takes the arguments of release 0.1.0."""
    call = _named("way gang snapshot score held ledger tiers before", given, named)
    holders = eviction_contexts.EvictionContext(call["held"], call["ledger"], call["before"])
    return search_calls.find_offer(_search(call), call["gang"], holders, call["way"])


def assign_devices(*given: Any, **named: Any) -> Any:
    """Distribute the devices chosen for a pod over its ResourceClaims. Takes the arguments of release 0.1.0."""
    call = dict(zip(["specs", "found", "catalog", "own", "grant", "share_ids", "taken"], given, strict=False)) | named
    granted = device_assignment.Granted(call["grant"], call["share_ids"], call.get("taken", ()))
    return device_assignment.assign(call["specs"], call["found"], call["catalog"], call["own"], granted)


def nodes_without(
    specs: claim_drivers.Specs, classes: claim_drivers.Classes, catalog: device_catalog.Catalog
) -> tuple[frozenset[str], int]:
    """Return the nodes that lack the devices that the claims need from other drivers, and the pod limit per node."""
    limits = claim_drivers.limits(specs, classes, catalog)
    return frozenset(node for lacking in limits.closed for node in lacking.values), limits.most


def overdue(usage: foreign_usage.ForeignUsage, uids: Container[str]) -> Iterator[events.Event]:
    """Mark the allocations that only the terminating pods `uids` use as stuck, so that gangs stop waiting for them."""
    users = {holder: usage.users_of(holder) for holder in usage.reported.keys() - usage.stuck}
    return usage.not_ending([holder for holder, own in users.items() if own and all(uid in uids for uid in own)])


def planned(*given: Any, **named: Any) -> Any:
    """Turn a gang's placement into a plan that assigns devices to each claim. `found` is an alias of `placement`."""
    return plan_builder.build(
        *given, **{"placement" if name == "found" else name: value for name, value in named.items()}
    )


def _of_shortage(find: Callable[..., used_quotas.Shortage], part: Callable[..., str]) -> Callable[..., str]:
    """Return a function that calls `find` and applies `part` to the resulting ResourceQuota shortage."""
    return lambda *given, **named: part(find(*given, **named))


quota_in_the_way = _of_shortage(used_quotas.shortage, resource_quotas.used_up)
quota_lacking = _of_shortage(used_quotas.shortage, lambda shortage: shortage.resource)
quota_full = _of_shortage(used_quotas.for_pod, resource_quotas.used_up)
quota_full_for_claims = _of_shortage(used_quotas.for_claims, resource_quotas.used_up)


def borrowing(
    search: searches.Search, gang: gangs.Gang, plan: preemption.Preemption, holders: eviction_contexts.EvictionContext
) -> preemption.Preemption:
    """Return `plan`: the search no longer chooses victims that could keep running on borrowed quota."""
    return plan
