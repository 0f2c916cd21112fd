"""Findings about ownership: whose devices are tainted, whether the policy enforces that, and what other schedulers can do."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.core.model import claims, names, reasons
from scheduler.core.model.resource_slices import vendors
from scheduler.programs.installation import device_protection, findings, node_findings, node_owners
from scheduler.programs.installation.findings import Finding

MANUAL = node_findings.MANUAL

APPLY = f"upgrade with the chart value ownership=true, or apply deploy/scheduler/ownership.yaml: {MANUAL}"


@dataclass(slots=True)
class Devices:
    """The nodes of one DRA driver: those whose devices are all tainted as reserved for Muster, and the others."""

    owned: list[str] = field(default_factory=list)
    unowned: list[str] = field(default_factory=list)


def by_driver(nodes: Iterable[node_owners.Node], rules: device_protection.Rules) -> dict[str, Devices]:
    """For each DRA driver, split its nodes by whether all their devices have the taint that reserves them for Muster."""
    drivers: dict[str, Devices] = {}
    for node in nodes:
        for driver in {part.driver for part in node.slices if part.devices}:
            devices = drivers.setdefault(driver, Devices())
            is_open = any(rules.unowned(part) for part in node.slices if part.driver == driver)
            (devices.unowned if is_open else devices.owned).append(node.name)
    return dict(sorted(drivers.items()))


def of(
    seen: node_findings.Nodes, protection: device_protection.Protection, managed: Sequence[str]
) -> Iterator[Finding]:
    """Yield health check results on whether taints and an admission policy keep other schedulers off Muster's devices.

    `managed` lists the namespaces whose pods Muster schedules.
    """
    drivers = by_driver(seen.nodes.values(), protection.rules)
    own = drivers.pop(claims.DRIVER, None)
    served = drivers or any(node.has_planned_plugin for node in seen.nodes.values())
    if own or seen.drivers or not served or protection.rules.cover(claims.DRIVER):
        yield _own_devices(own or Devices(), protection.rules)
    yield from other_devices(drivers, managed, protection.rules)
    if protection.rules.selectors:
        yield _policy(protection)
    yield other_schedulers(protection.schedulers, protection.policy)


def _own_devices(devices: Devices, rules: device_protection.Rules) -> Finding:
    if rules.cover(claims.DRIVER) or (devices.owned and not devices.unowned):
        return Finding(
            "ownership",
            "ok",
            f"the devices of {claims.DRIVER} have the taint {names.OWNED}, so kube-scheduler does not allocate them",
        )
    where = f" on {findings.some(devices.unowned)}" if devices.unowned else ""
    problem = f"other allocators may take the devices of {claims.DRIVER}{where}"
    if rules.version:
        return Finding("ownership", "warn", f"no taint {names.OWNED}: {problem}", APPLY)
    remedy = f"label every namespace that uses these GPUs as managed: {MANUAL}"
    return Finding("ownership", "warn", f"this Kubernetes has no DeviceTaintRules: {problem}", remedy)


def other_devices(
    drivers: Mapping[str, Devices], managed: Sequence[str], rules: device_protection.Rules
) -> Iterator[Finding]:
    """Yield health check results on whether a taint reserves other DRA drivers' devices for Muster, and who allocates them."""
    for driver, devices in drivers.items():
        planned = driver in vendors.PLANNED
        if devices.owned:
            tainted = f"the devices of {driver} on {findings.some(devices.owned)} have the taint {names.OWNED}"
            if planned:
                yield Finding(
                    "ownership", "ok", f"{tainted}, so pods in all namespaces get these devices through Muster"
                )
            else:
                remedy = f"limit the DeviceTaintRule to the drivers whose devices Muster allocates: {MANUAL}"
                yield Finding("ownership", "warn", f"{tainted}, but Muster does not allocate them", remedy)
        if not devices.unowned:
            continue
        left = f"the devices of {driver} on {findings.some(devices.unowned)} are not tainted"
        if planned and managed:
            race = (
                f"Muster allocates them for {findings.some(managed)} and kube-scheduler for other namespaces, so "
                "pods of those namespaces can take GPUs ahead of the gangs in Muster's queue"
            )
            remedy = "label every namespace that uses them as managed"
            remedy += ", or hand their nodes over with the chart value ownedNodes" if rules.version else ""
            yield Finding("ownership", "warn", f"{left}: {race}", f"{remedy}: {MANUAL}")
        else:
            until = " while no namespace is managed" if planned else ""
            yield Finding("ownership", "ok", f"{left}, and Muster leaves them alone{until}")


def _policy(protection: device_protection.Protection) -> Finding:
    name = f"the ValidatingAdmissionPolicy {names.OWNED_POLICY}"
    if protection.policy:
        return Finding(
            "policy", "ok", f"{name} stops other schedulers from allocating the devices of Muster's DeviceTaintRules"
        )
    observation = f"{name} is not in effect: a scheduler that ignores device taints can allocate owned devices"
    return Finding("policy", "warn" if protection.schedulers else "ok", observation, APPLY)


def other_schedulers(schedulers: Mapping[str, int], policy: bool) -> Finding:
    """Return a finding that lists other schedulers, and warns how they could interfere with Muster's devices."""
    if not schedulers:
        return Finding(
            "schedulers", "ok", "no pod with claims names another scheduler, and neither Volcano nor KAI is installed"
        )
    found = findings.some(
        f"{name} ({reasons.format_count(pods, 'pod')} with claims)" if pods else f"{name} (its CRDs)"
        for name, pods in schedulers.items()
    )
    known = sorted(
        {device_protection.IGNORE_TAINTS[name] for name in schedulers if name in device_protection.IGNORE_TAINTS}
    )
    verb = "ignores" if len(known) == 1 else "ignore"
    ignoring = f"{' and '.join(known)} {verb} device taints. " if known else ""
    remains = (
        "is refused owned devices, but may keep choosing them, so that its pods stay Pending; it can allocate "
        "devices that are not owned, including faulty ones"
        if policy
        else "can allocate Muster's devices, including faulty ones, since no admission policy refuses that"
    )
    observation = f"other schedulers: {found}. {ignoring}A scheduler that ignores taints {remains}"
    return Finding(
        "schedulers", "warn", observation, f"keep their pods off Muster's nodes and device classes: {MANUAL}"
    )
