"""Says what will take long before it begins: replays that need the engine, and the first compilation."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, field

from simulator import compiled, workers
from simulator.commands import console
from simulator.planning import cases
from simulator.report import units

ENGINE_S = 0.002
"""For each job of a replay in the engine, about."""

COMPILING = "compiling the simulator, which takes two to five minutes; the result is kept for later runs"


def announcing_compilation() -> contextlib.AbstractContextManager[None]:
    """Return a context in which the first compilation is announced."""
    return compiled.announcing(lambda: console.note([COMPILING]))


@dataclass(slots=True, eq=False)
class Preparation:
    """Names each reason for the engine once, and compiles here what every worker would otherwise compile by itself."""

    processes: workers.Processes
    replays: int = cases.OFTEN
    _reasons: set[str] = field(default_factory=set)
    _modes: set[str] = field(default_factory=set)

    def prepare(self, made: Iterable[cases.Case]) -> None:
        """Prepare the replays of some cases."""
        fast: dict[str, cases.Ready] = {}
        for case in made:
            ready = cases.Ready(case, self.replays)
            if ready.fast:
                fast.setdefault(case.queue.mode, ready)
            elif ready.refusal and ready.refusal not in self._reasons:
                self._reasons.add(ready.refusal)
                each = units.duration(max(1, round(len(case.trace) * case.load * ENGINE_S)))
                why = f"compiled code can't replay this ({ready.refusal})"
                console.note([f"{case.name}: {why}; the engine takes about {each} for each replay"])
        for mode in fast.keys() - self._modes if not isinstance(self.processes, str) else ():
            fast[mode].compile()
            self._modes.add(mode)
