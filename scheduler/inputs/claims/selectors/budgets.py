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
    """What is left for a series of evaluations in a cluster with so many `devices`."""

    devices: int = 0
    spent: int = 0
    _free: int = 0
    _patterns: set[str] = field(default_factory=set)

    def charge(self, steps: int) -> None:
        """Count work, and raise `OverBudget` if it exceeds the budget."""
        free = min(steps, FREE_STEPS, FREE_PER_DEVICE * self.devices - self._free)
        self._free += free
        self.spent += steps - free
        if self.spent > MAX_STEPS:
            raise OverBudget

    def holds(self, text: str, device: cel_device.Device) -> bool:
        """Return whether a device matches a selector. Raises `CelError` or `OverBudget`."""
        return cel.as_match(self.evaluate(text, device))

    def evaluate(self, text: str, device: cel_device.Device) -> object:
        """Return the value of an expression for a device. Raises `CelError` or `OverBudget`."""
        program = cel.compile_expression(text)
        try:
            return program.evaluate(device)
        finally:
            steps, overcharged = device.steps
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
