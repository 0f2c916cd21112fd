"""Read the taint rules and admission policy that protect Muster's devices, and detect other schedulers."""

import contextlib
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.programs.installation import node_owners

RULE_VERSIONS = (paths.RESOURCE, "resource.k8s.io/v1beta2", "resource.k8s.io/v1alpha3")

STOCK_SCHEDULERS = ("default-scheduler", names.KUBE_SCHEDULER)

SCHEDULERS_BY_GROUP = {
    "scheduling.volcano.sh": "volcano",
    "scheduling.run.ai": "kai-scheduler",
    "kai.scheduler": "kai-scheduler",
}
"""API groups of CRDs that come with a scheduler, with its `schedulerName`."""

IGNORE_TAINTS = {"volcano": "Volcano 1.15", "kai-scheduler": "KAI 0.17", "runai-scheduler": "KAI 0.17"}
"""Schedulers that ignore device taints, each with the release in which this was observed."""


@dataclass(frozen=True, slots=True)
class Rules:
    """The DeviceTaintRules whose taint stops other schedulers from allocating Muster's devices.

    `version` is the API version in which the server has such rules, "" if it has none. `selectors` has driver, pool and
    device of each rule, with "" for any.
    """

    version: str = ""
    selectors: frozenset[tuple[str, str, str]] = frozenset()

    def cover(self, driver: str, pool: str = "", device: str = "") -> bool:
        """Return whether a rule taints a device. An empty `device` means the whole pool, an empty `pool` the whole driver."""
        return any((d, p, n) in self.selectors for d in (driver, "") for p in (pool, "") for n in (device, ""))

    def unowned(self, part: node_owners.Slice) -> int:
        """Count a ResourceSlice's devices that neither their driver nor a DeviceTaintRule taints as reserved for Muster."""
        if not self.selectors:
            return len(part.unowned)
        if self.cover(part.driver, part.pool):
            return 0
        return sum(not self.cover(part.driver, part.pool, device) for device in part.unowned)


@dataclass(frozen=True, slots=True)
class Protection:
    """How Muster's devices are protected from other schedulers.

    It has the DeviceTaintRules, whether the admission policy is enforced, and each other scheduler's count of pods with
    claims.
    """

    rules: Rules = field(default_factory=Rules)
    policy: bool = False
    schedulers: Mapping[str, int] = field(default_factory=dict)


async def read(api: client.Client) -> Protection:
    """Read the DeviceTaintRules and the admission policy that reserve devices for Muster, and detect other schedulers."""
    return Protection(await rules(api), await _policy(api), await other_schedulers(api))


async def rules(api: client.Client) -> Rules:
    """List the DeviceTaintRules that reserve devices for Muster, from the newest API version that is served."""
    for version in RULE_VERSIONS:
        with contextlib.suppress(errors.NotFound):
            selectors, _ = await api.projected(paths.of(version, "devicetaintrules"), _selector)
            return Rules(version, frozenset(selectors))
    return Rules()


def _selector(item: JsonObject) -> tuple[str, str, str] | None:
    """Return (driver, pool, device) of a DeviceTaintRule that reserves devices for Muster, or None for any other rule.

    As in the scheduler, rules that also select by class or expression are ignored.
    """
    taint, selector = item["spec"]["taint"], item["spec"].get("deviceSelector")
    if taint["key"] != names.OWNED or taint.get("effect") not in ("NoSchedule", "NoExecute"):
        return None
    if selector is None or selector.keys() - {"driver", "pool", "device"}:
        return None
    return selector.get("driver") or "", selector.get("pool") or "", selector.get("device") or ""


async def _policy(api: client.Client) -> bool:
    try:
        await api.get(paths.of(paths.ADMISSION, "validatingadmissionpolicies", name=names.OWNED_POLICY))
        binding = await api.get(paths.of(paths.ADMISSION, "validatingadmissionpolicybindings", name=names.OWNED_POLICY))
    except errors.NotFound:
        return False
    return binding["spec"].get("policyName") == names.OWNED_POLICY and "Deny" in (
        binding["spec"].get("validationActions") or ()
    )


async def api_groups(api: client.Client) -> dict[str, set[str]]:
    """Return the served versions of each API group, from discovery, which needs no special permission."""
    groups = (await api.get("/apis"))["groups"]
    return {group["name"]: {version["version"] for version in group["versions"]} for group in groups}


async def other_schedulers(api: client.Client) -> dict[str, int]:
    """Return the schedulers that pods with claims name or whose CRDs are installed, with the number of such pods."""
    others = ",".join(f"spec.schedulerName!={name}" for name in (*STOCK_SCHEDULERS, names.SCHEDULER))
    named, _ = await api.projected(
        paths.of("v1", "pods"),
        lambda item: item["spec"].get("schedulerName") if item["spec"].get("resourceClaims") else None,
        fieldSelector=f"{others},{node_owners.NOT_FINISHED}",
    )
    installed = {SCHEDULERS_BY_GROUP[group]: 0 for group in await api_groups(api) if group in SCHEDULERS_BY_GROUP}
    return dict(sorted({**installed, **Counter(named)}.items()))
