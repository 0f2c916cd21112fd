"""Limits the total work of selectors on all devices. It counts steps, not time, so that every leader refuses the same."""

from dataclasses import dataclass, field

from scheduler.inputs.claims.selectors import cel, cel_device, linear_regex

MAX_STEPS = 150_000
"""The steps that the selectors of one pod or claim may take in total. A step takes up to ten microseconds."""

FREE_STEPS = 3
"""So many steps of each evaluation are free, because a simple selector must work in a cluster of any size."""

FREE_PER_DEVICE = 16
"""The limit on those free steps, for each device of the cluster."""

TOKENS_PER_STEP = 10
CHARACTERS_PER_STEP = 8  # of compilation
PATTERNS = 16  # that stay compiled, so that only their first use costs a compilation


class OverBudget(Exception):
    """Selectors have used up their total budget. Unlike a `CelError`, this says nothing about one device."""

    def __init__(self) -> None:
        super().__init__(f"evaluating the selectors on the cluster's devices takes more than {MAX_STEPS:,} steps")


@dataclass(slots=True, eq=False)
class Budget:
    """What is left for a series of evaluations in a cluster with so many `devices`.

    A `limit` makes it a trial: it ends after that many steps, even in the middle of an evaluation.
    """

    devices: int = 0
    limit: int | None = None
    spent: int = 0
    _free: int = 0
    _patterns: set[str] = field(default_factory=set)

    def charge(self, steps: int) -> None:
        """Count work, and raise `OverBudget` if it exceeds the budget."""
        free = min(steps, FREE_STEPS, FREE_PER_DEVICE * self.devices - self._free)
        self._free += free
        self.spent += steps - free
        if self.spent > min(MAX_STEPS, self.limit or MAX_STEPS):
            raise OverBudget

    def holds(self, text: str, device: cel_device.Device) -> bool:
        """Return whether a device matches a selector. Raises `CelError` or `OverBudget`."""
        return cel.as_match(self.evaluate(text, device))

    def evaluate(self, text: str, device: cel_device.Device) -> object:
        """Return the value of an expression for a device. Raises `CelError` or `OverBudget`."""
        program = cel.compile_expression(text)
        try:
            return program.evaluate(device, min(cel_device.MAX_STEPS, self.limit or cel_device.MAX_STEPS))
        finally:
            steps, overcharged, most = device.steps
            if most < min(steps, cel_device.MAX_STEPS):  # The trial has cut it off, so its result or error is void.
                raise OverBudget
            if device.patterns:
                overcharged += sum(map(self._compiled_before, device.patterns))
            self.charge(max(1, program.tokens // TOKENS_PER_STEP) + max(0, steps - overcharged))

    def _compiled_before(self, pattern: str) -> int:
        """Return the steps that a search was charged for compiling its pattern again."""
        if pattern in self._patterns:
            return linear_regex.compilation_work(pattern) // cel_device.ITEMS_PER_STEP
        if len(self._patterns) < PATTERNS:
            self._patterns.add(pattern)
        return 0


@dataclass(slots=True, eq=False)
class KnownCosts:
    """What is known about the cost of selectors on the cluster's devices, by the digests that `selector_costs` makes.

    Attributes
    ----------
    too_costly : dict
        Whether the requests of a pod or claim together exceed the budget.
    exceeded : dict
        For those without that answer, the limit of the longest trial that they have exceeded.
    affordable : set
        The single requests that have been within the budget, on these devices or on earlier ones.
    """

    too_costly: dict[bytes, bool] = field(default_factory=dict)
    exceeded: dict[bytes, int] = field(default_factory=dict)
    affordable: set[bytes] = field(default_factory=set)

    def inherit(self, before: KnownCosts, has_fewer_devices: bool) -> None:
        """Take over what still holds after the devices have changed. Each refusal would cost a whole budget again."""
        self.affordable = before.affordable
        if not has_fewer_devices:
            self.too_costly.update(each for each in before.too_costly.items() if each[1])
            self.exceeded.update(before.exceeded)
