"""Derives the faults of each GPU from events and readings. It is pure: the caller passes the time.

A reading replaces what the one before it said, so a state that ends clears its fault. What a reading shows is a fault
where it is worse than what this GPU had earlier in this boot, or than what other GPUs of the node have. It ends with a
reading that says so: a GPU may stop reporting a value, such as remapped rows while it has MIG instances.

Faults that only an event shows last until the GPU was reset (`reset`) or an operator says so (`cleared`), XIDs of
programs until
`FADE_S` later. A reset is over where a lost GPU answers again, or where the GPU no longer asks for one.

A missing NVLink or NVLink fabric is therefore a fault if the GPU had it at some time since the last boot, or if most of
the node's GPUs have it. Links are not checked while any GPU of the node is in MIG mode.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from dra_driver.health.severity import CONTAINED, Severity, of_xid
from dra_driver.probe import probes

FADE_S = 300.0
SETTLED_S = 10.0
"""After an event the GPU's recovery action says what it led to; a reading may have begun before the event."""
DOMAIN = "gpu.muster.dev"
EFFECTS = {Severity.INFORM: "None", Severity.DEGRADED: "NoSchedule", Severity.FATAL: "NoExecute"}
POLLED = frozenset({"gpu-lost", "ecc", "row-remap", "recovery-action", "nvlink", "fabric", "unmonitored"})
"""Kinds of faults that readings show, and end."""
ASKING = frozenset({"recovery-action", "row-remap"})
"""Kinds of faults by which a GPU asks for a reset."""
RESET_REQUIRED = "reset-required"
"""Value of the fault of a GPU that cannot be used before a reset."""

EVENT_FAULTS = {
    "ecc-double-bit": ("ecc-event", "uncorrected", Severity.DEGRADED, "uncorrectable ECC error"),
    "ecc-storm": ("ecc-event", "storm", Severity.DEGRADED, "storm of corrected ECC errors"),
    "row-retirement": ("row-event", "retired", Severity.INFORM, "memory was retired"),
    "row-retirement-failure": ("row-event", "failed", Severity.FATAL, "memory could not be retired"),
    "poison": ("poison", "contained", Severity.DEGRADED, "poisoned memory was used, which ended its program"),
    "fatal-poison": ("poison", "fatal", Severity.FATAL, "poisoned memory was used, which ended all programs"),
}
"""Kind, value, severity and text of the faults that events show, beside XIDs and a GPU that is gone."""
CONTAINED_EVENTS = frozenset({"ecc-double-bit", "poison"})
"""Events of memory errors that concern one program, on a GPU that contains them."""
QUIET = frozenset({"ecc-single-bit", "mig-config", "recovery-action"})
"""Events that are no fault: what was corrected, what we do ourselves, and what the readings show."""
FABRIC_COMPLETED = 3
FABRIC_MASK = {0: "bandwidth is degraded", 2: "routes recover", 4: "routes are unhealthy", 6: "accesses timed out"}
"""Of NVML's mask by the shift of its two bits: 1 where it is so, 2 where not, 0 where it is unknown."""
ROUTES_UNHEALTHY, CONFIGURATION, CONFIGURED, UNPARTITIONED = 4, 8, (0, 1), 4
"""Shifts of the mask; the configuration has four bits, of which other values name what is wrong with it."""
UNHEALTHY = 2
"""Of the fabric's summary."""


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault of a GPU, with its severity and message.

    Attributes
    ----------
    since_s : float
        Seconds since 1970; the fault's taint has this time as long as the fault lasts.
    part : (start, size) or None
        The memory slices of the MIG instance that it is about; None for the whole GPU.
    """

    kind: str
    value: str
    severity: Severity
    since_s: float
    message: str
    part: tuple[int, int] | None = None

    @property
    def key(self) -> str:
        """Return what a GPU has one of at a time."""
        return self.kind if self.part is None else f"{self.kind} {self.part[0]}+{self.part[1]}"

    def touches(self, start: int, size: int) -> bool:
        """Return whether some memory slices are concerned."""
        return self.part is None or (self.part[0] < start + size and start < sum(self.part))

    @property
    def taint(self) -> tuple[str, str, str]:
        """Return key, value and effect."""
        return f"{DOMAIN}/{self.kind}", self.value, EFFECTS[self.severity]


@dataclass(frozen=True, slots=True)
class Health:
    """The faults of one GPU by their keys, and what it had earlier in this boot; never changed in place.

    Attributes
    ----------
    ecc_uncorrected : int or None
        The count at the last reading.
    links : frozenset of int
        NVLinks that were active.
    fabric : bool
        The fabric was completed.
    contains_errors : bool
        As the readings have it.
    """

    gpu_uuid: str
    faults: Mapping[str, Fault]
    ecc_uncorrected: int | None = None
    links: frozenset[int] = frozenset()
    fabric: bool = False
    contains_errors: bool = False

    @property
    def healthy(self) -> bool:
        return all(fault.severity is Severity.INFORM for fault in self.faults.values())

    @property
    def needs_reset(self) -> bool:
        """Return whether an administrator is to reset the GPU, or to replace it."""
        faults = self.faults.values()
        return any(
            fault.severity is Severity.FATAL or fault.kind in ASKING or fault.value == RESET_REQUIRED
            for fault in faults
        )

    def of(self, start: int, size: int) -> Health:
        """Return the health of some memory slices."""
        faults = {key: fault for key, fault in self.faults.items() if fault.touches(start, size)}
        return replace(self, faults=faults)

    @property
    def message(self) -> str:
        """Return the worst first, one sentence each."""
        worst = sorted(self.faults.values(), key=lambda fault: (-fault.severity, fault.kind))
        return "; ".join(fault.message for fault in worst)


def event(health: Health, news: probes.Event, now_s: float, part: tuple[int, int] | None = None) -> Health:
    """Return the health after an event; `part` is where the MIG instance lies that it names."""
    if news.kind == "xid":
        where = "" if part is None else f"MIG instance {news.gpu_instance} of "
        text = f"XID {news.data} on {where}GPU {health.gpu_uuid}"
        severity = Severity.INFORM if health.contains_errors and news.data in CONTAINED else of_xid(news.data)
        return _with(health, Fault("xid", str(news.data), severity, now_s, text, part))
    if news.kind in EVENT_FAULTS:
        kind, value, severity, text = EVENT_FAULTS[news.kind]
        if health.contains_errors and news.kind in CONTAINED_EVENTS:
            severity = Severity.INFORM
        return _with(health, Fault(kind, value, severity, now_s, f"{text} on GPU {health.gpu_uuid}"))
    if news.kind == "unavailable":
        return _with(health, Fault("gpu-lost", "", Severity.FATAL, now_s, f"GPU {health.gpu_uuid} is unavailable"))
    return health


def reading(health: Health, seen: probes.Reading, now_s: float) -> Health:
    """Return the health after a poll: what it does not show any more is over."""
    shown = {fault.kind: fault for fault in _faults(health, seen, now_s)}
    faults = {kind: _settled(fault, seen, now_s) for kind, fault in health.faults.items()}
    kept = {kind: fault for kind, fault in faults.items() if _lasts(fault, now_s) or _unread(kind, seen)}
    for kind, fault in shown.items():
        old = health.faults.get(kind)
        kept[kind] = old if old is not None and old.taint == fault.taint else fault
    return Health(
        health.gpu_uuid,
        kept,
        health.ecc_uncorrected if seen.ecc_uncorrected is None else seen.ecc_uncorrected,
        health.links | set(seen.links_active or ()),
        health.fabric or (seen.fabric_state == FABRIC_COMPLETED and not seen.fabric_status),
        health.contains_errors if seen.contains_errors is None else seen.contains_errors,
    )


def polled(health: Health, seen: probes.Reading, now_s: float) -> Health:
    """Return the health after a poll; where it shows that a reset is over, faults of events are over too."""
    return reading(reset(health) if _was_reset(health, seen) else health, seen, now_s)


def _was_reset(health: Health, seen: probes.Reading) -> bool:
    """Return whether something ended that only a reset ends; also one that the driver did not see."""
    if seen.lost:
        return False
    asked, rows = "recovery-action" in health.faults, health.faults.get("row-remap")
    silent = health.faults.get("unmonitored")
    waited = rows is not None and rows.value == "pending"
    return (
        ("gpu-lost" in health.faults and "reading" not in seen.failing)
        or (silent is not None and silent.value == RESET_REQUIRED and "reading" not in seen.failing)
        or (asked and seen.recovery_action == 0)
        or (waited and seen.remap_pending is False and not seen.remap_failed)
        or (waited and seen.retired_pages_pending is False)
    )


def reset(health: Health) -> Health:
    """Return the health after the GPU was reset: only new readings count. Its links and its fabric are to come back."""
    return replace(health, faults={}, ecc_uncorrected=None)


def cleared(health: Health) -> Health:
    """Return the health after an operator said that what happened is over: what readings show stays."""
    return replace(health, faults={key: fault for key, fault in health.faults.items() if fault.kind in POLLED})


def links_down(health: Health, seen: probes.Reading) -> tuple[int, ...]:
    """Return the NVLinks that are down: other GPUs have them, or this one had them earlier in this boot."""
    if seen.links_active is None:
        return seen.links_down
    lost_links = health.links - set(seen.links_active) - set(seen.links_excused)
    return tuple(sorted(lost_links | set(seen.links_down)))


def _with(health: Health, fault: Fault) -> Health:
    """Add a fault; a lesser one never hides a worse one of its kind, and the same one keeps its time."""
    old = health.faults.get(fault.key)
    if old is not None and (old.severity > fault.severity or old.taint == fault.taint):
        return health
    return replace(health, faults={**health.faults, fault.key: fault})


def _settled(fault: Fault, seen: probes.Reading, now_s: float) -> Fault:
    """Return the fault of a program for an XID of unclear cause after which the GPU says that it needs nothing.

    An XID for which the catalogue demands a reset stays as it is, and so does one of memory that is still in use.
    """
    unclear = fault.kind == "xid" and fault.severity is Severity.DEGRADED and int(fault.value) not in CONTAINED
    if unclear and seen.recovery_action == 0 and now_s - fault.since_s >= SETTLED_S:
        return replace(fault, severity=Severity.INFORM)
    return fault


def _lasts(fault: Fault, now_s: float) -> bool:
    if fault.kind in POLLED:
        return False
    return fault.severity is not Severity.INFORM or now_s - fault.since_s < FADE_S


def _unread(kind: str, seen: probes.Reading) -> bool:
    """Return whether nothing says if a fault is over: silence is no recovery."""
    if seen.lost:
        return False
    values: dict[str, tuple[object, ...]] = {
        "gpu-lost": (None if "reading" in seen.failing else False,),
        "ecc": (seen.ecc_uncorrected,),
        "row-remap": (seen.remap_pending, seen.remap_failed, seen.retired_pages_pending),
        "recovery-action": (seen.recovery_action,),
        "fabric": (seen.fabric_state, seen.fabric_health),
        "nvlink": (False if seen.mig_mode else seen.links_active,),  # partitions have no NVLinks
    }
    return kind in values and all(value is None for value in values[kind])


def _faults(health: Health, seen: probes.Reading, now_s: float) -> Iterator[Fault]:
    name = f"GPU {seen.gpu_uuid}"
    if seen.lost:
        yield Fault("gpu-lost", "", Severity.FATAL, now_s, f"{name} is lost: it fell off the bus")
        return
    memory = Severity.INFORM if seen.contains_errors else Severity.DEGRADED
    before = health.ecc_uncorrected
    now = seen.ecc_uncorrected
    grown = before is not None and (now or 0) > before
    # Without an earlier count, as after a restart of release 0.1.0, only a count that was set back ends the fault.
    if grown or ("ecc" in health.faults and (now is None or now == before or (before is None and now > 0))):
        yield Fault("ecc", "uncorrected", memory, now_s, f"{name} has new uncorrectable ECC errors")
    if seen.remap_failed:
        yield Fault("row-remap", "failed", Severity.FATAL, now_s, f"{name} has no spare rows left for remapping")
    elif seen.remap_pending or seen.retired_pages_pending:
        yield Fault("row-remap", "pending", memory, now_s, f"{name} must be reset to remap rows")
    if seen.recovery_action:
        text = f"{name} asks for recovery action {seen.recovery_action}"
        yield Fault("recovery-action", str(seen.recovery_action), Severity.DEGRADED, now_s, text)
    down = links_down(health, seen)
    if down:
        yield Fault("nvlink", "down", Severity.DEGRADED, now_s, f"{name}: NVLinks {', '.join(map(str, down))} are down")
    value, details = _fabric(health, seen)
    if value:
        # Without switches, a fabric that no GPU of the node ever had may be one that was never set up.
        had = health.fabric or seen.fabric_of_peers or seen.switched or value == "unhealthy"
        severity = Severity.DEGRADED if had and value not in ("limited", "no-partition") else Severity.INFORM
        yield Fault("fabric", value, severity, now_s, f"{name}: NVLink fabric is {value}{details}")
    if seen.failing:
        calls = ", ".join(f"{call}: {reason}" for call, reason in sorted(seen.failing.items()))
        value, severity = "", Severity.INFORM
        if "reading" in seen.failing:  # what does not answer cannot be prepared
            value, severity = RESET_REQUIRED if seen.reset_required else "unreachable", Severity.DEGRADED
        yield Fault("unmonitored", value, severity, now_s, f"{name} does not answer ({calls})")


def _fabric(health: Health, seen: probes.Reading) -> tuple[str, str]:
    """Return what is wrong with the fabric, "" if nothing is, and what its mask says."""
    if seen.mig_mode:  # no GPU in MIG mode takes part in a fabric
        return "", ""
    mask = seen.fabric_mask or 0
    signs = [text for shift, text in FABRIC_MASK.items() if mask >> shift & 3 == 1]
    configuration = mask >> CONFIGURATION & 15
    # Operators of the rack move GPUs between partitions; alone such a GPU works.
    alone = configuration == UNPARTITIONED and seen.fabric_health != UNHEALTHY
    wrong = configuration not in CONFIGURED and not alone
    if wrong:
        signs.append(f"its configuration is wrong ({configuration})")
    details = f" ({', '.join(signs)})" if signs else ""
    if seen.fabric_state in (1, 2) or (seen.fabric_state == 0 and health.fabric):
        return "not-ready", details
    if seen.fabric_state == FABRIC_COMPLETED and seen.fabric_status:
        return "failed", f" (status {seen.fabric_status})"
    if seen.fabric_health == UNHEALTHY or mask >> ROUTES_UNHEALTHY & 3 == 1 or wrong:
        return "unhealthy", details
    if alone:
        return "no-partition", ": it reaches no GPU of another node over NVLink"
    return ("limited", details) if seen.fabric_health == 3 or signs else ("", "")
