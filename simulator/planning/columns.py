"""Replays the cases of a plan for the recorded and the resampled demands, and computes the figures of its table."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from simulator import workers
from simulator.planning import batches, cases, goals, tables

type Figures = dict[str, float]


def seeds(case: cases.Case, draws: int, is_purchase: bool) -> range:
    """Return the demands for which a case is replayed.

    Where the engine is slow, it resamples only a purchase, whose queues are short. Estimates would be of no use for the
    other cases, because they leave out the very quotas or failures in which the columns differ.
    """
    is_left_out = case.uses_estimates and not is_purchase and cases.Ready(case).refusal
    return range(1 if is_left_out else 1 + draws)


def measure(
    made: Sequence[cases.Case], goal: goals.Goal | None, draws: int, purchases: Collection[str], runner: batches.Runner
) -> tuple[list[tables.Row], list[list[Figures]]] | None:
    """Return the rows of the table, and the figures by case and demand; None if it was stopped.

    The cases that `purchases` names are never estimated, because they show how often a purchase is enough.
    """
    today = made[0]
    extras = tables.Extras(goal, lost=True, power=bool(today.terms.power_kw))
    measuring = _Measuring(made, purchases, extras)
    items = [(n, seed) for n, case in enumerate(made) for seed in seeds(case, draws, case.name in purchases)]
    new = [(number, seed) for number, seed in items if seed not in made[number].replayed]
    answers = dict(zip(new, runner.answers(measuring, new), strict=True))
    values: list[list[Figures]] = [[] for _ in made]
    for number, seed in items:
        answer = answers[number, seed] if (number, seed) in answers else measuring((number, seed), runner.stopped)
        if answer is None:
            return None
        figures, result = answer
        values[number].append(figures)
        if result:
            made[number].replayed[seed] = result
    may_lose = any(case.broken.any or (case.queue.preempt and case.may_have_victims) for case in made)
    if not (may_lose or any(figures[tables.LOST] for own in values for figures in own)):
        extras = replace(extras, lost=False)
        values = [[{row: value for row, value in each.items() if row != tables.LOST} for each in own] for own in values]
    return tables.rows(today.trace, today.terms.usual_price, extras), values


@dataclass(slots=True, eq=False)
class _Measuring:
    """Replays a case for one demand. Each process prepares a case only once."""

    made: Sequence[cases.Case]
    purchases: Collection[str]
    extras: tables.Extras
    ready: dict[int, cases.Ready] = field(default_factory=dict)

    def __call__(self, item: tuple[int, int], stopped: workers.Stopped) -> tuple[Figures, cases.Result | None] | None:
        """Return the figures, and the engine's result for the recorded demand, which the report needs again."""
        number, seed = item
        today, case = self.made[0], self.made[number]
        if number not in self.ready:
            self.ready = {number: cases.Ready(case, cases.OFTEN)}
        ready = self.ready[number]
        result = ready.run(seed, stopped) if case.name in self.purchases else ready.for_range(seed, stopped)
        if result is None:
            return None
        rows = tables.rows(today.trace, today.terms.usual_price, self.extras)
        figures = {row.name: row.value(result) for row in rows} | tables.mean_waits(result)
        if result.is_estimate:
            figures[tables.ESTIMATE] = True
        return figures, None if seed else case.replayed.get(0)
