"""A comparison as tables: measures, paired differences, jobs that changed, the first divergent decision."""

import datetime
import math
from collections.abc import Sequence
from typing import Any

from simulator import compare
from simulator.report import figures, sheet, units

SHOWN = 10

HEADLINES = {
    figures.COMPLETION: "mean completion time",
    figures.WEIGHTED: "completion time weighted by GPUs",
    figures.GPU_HOURS: figures.GPU_HOURS,
}
"""The measures of a verdict. They are fixed beforehand, so that it cannot pick the favourable ones."""

UNDONE = ("jobs refused", "jobs not finished")
"""A verdict also names these where they differ, because leaving work undone shortens the times of the rest."""

OF_LOST_WORK = ("goodput (%)", "effective training time (%)", "GPU-hours lost")
"""Shown only if work was lost. They cover other periods than the utilisation, which their labels say."""

LABELS = {
    "goodput (%)": "goodput (% of the fleet, to the last end)",
    "effective training time (%)": "effective training time (% of started jobs' time)",
}

UNIX_TIMES = (10**9, 10**10)
"""The times that are dates: from 2001 on. No trace is that long."""


def sheets(made: compare.Comparison) -> list[sheet.Sheet]:
    """Return the measures and their differences."""
    others = made.policies[1:] if len(made.seeds) > 1 else ()
    return [measures(made), *(differences(made, other) for other in others)]


def verdict(made: compare.Comparison) -> list[str]:
    """Say for each other policy what the first one gains and what it costs. The terminal and the report both show this."""
    if len(made.seeds) < 2:
        return [*(_once(made, other) for other in made.policies[1:]), *answer(made)] if made.seeds else []
    return [_against(made, other) for other in made.policies[1:]]


def _once(made: compare.Comparison, other: str) -> str:
    """Give the headline figures of a single replay, which has no interval."""
    first, parts = made.policies[0], []
    for name, words in (HEADLINES | {name: name for name in UNDONE}).items():
        if made.values(first, name) != made.values(other, name):
            ours, theirs = with_units(name, [made.mean(first, name), made.mean(other, name)])
            parts.append(f"{words} {ours} against {theirs}")
    if not parts:
        return f"Completion times and GPU-hours are the same under {first} and {other}."
    return f"{first} against {other}, in one replay: {'; '.join(parts)}."


def _against(made: compare.Comparison, other: str) -> str:
    first = made.policies[0]
    found: dict[str, list[str]] = {first: [], other: [], "": []}
    for name, words in (HEADLINES | {name: name for name in UNDONE}).items():
        if made.values(first, name) == made.values(other, name):
            continue
        means = with_units(name, [made.mean(policy, name) for policy in made.policies])
        ours, theirs = means[0], means[made.policies.index(other)]
        winner = _winner(made, other, name)
        seeds = "" if winner else f" ({_seeds_won(made, other, name)})"
        found[winner].append(f"{words} {ours} against {theirs}{seeds}")
    if not any(found.values()):
        return f"Completion times and GPU-hours are the same under {first} and {other}."
    gains, costs = ("; ".join(found[each]) or "none that is significant" for each in (first, other))
    unsure = f" Not significant: {'; '.join(found[''])}." if found[""] else ""
    return f"{first} against {other}. Gains: {gains}. Costs: {costs}.{unsure}"


def _winner(made: compare.Comparison, other: str, name: str) -> str:
    """Return which policy is better, the first or the other; "" if the interval of the paired seeds includes zero."""
    gap = made.difference(other, name)
    if not gap.decided:
        return ""
    return other if (gap.mean > 0) == (name in figures.HIGHER) else made.policies[0]


def _seeds_won(made: compare.Comparison, other: str, name: str) -> str:
    pairs = zip(made.values(made.policies[0], name), made.values(other, name), strict=True)
    won = sum(ours > theirs if name in figures.HIGHER else ours < theirs for ours, theirs in pairs)
    return f"better on {won} of {len(made.seeds)} seeds"


def _shown(made: compare.Comparison) -> list[str]:
    lost = any(sample.get(OF_LOST_WORK[-1]) for samples in made.samples.values() for sample in samples)
    return [name for name in made.samples[made.policies[0]][0] if lost or name not in OF_LOST_WORK]


def with_units(name: str, numbers: Sequence[float], signed: bool = False) -> list[str]:
    """Write values of one measure that stand side by side, all in the same unit."""
    sign = "+" if signed else ""
    if name.endswith("(s)"):
        unit = units.time_unit(max((abs(number) for number in numbers if not math.isnan(number)), default=0.0))
        return [f"{number / unit.seconds:{sign}.1f} {unit.name}" for number in numbers]
    if "%" in name:
        return [f"{number:+.2f}" if signed else f"{number:.1f} %" for number in numbers]
    return [value(name, number, signed) for number in numbers]


def answer(made: compare.Comparison) -> list[str]:
    """Say which policy lets jobs wait less, as far as that is certain; one sentence for each but the first."""
    name = "wait, mean (s)"
    sentences = []
    for other in made.policies[1:] if len(made.seeds) > 1 else ():
        gap = made.difference(other, name)
        if gap.mean == 0 and gap.half_width == 0:
            sentences.append(f"Jobs wait equally long under {other} and under {made.policies[0]}, on average.")
            continue
        if not gap.decided:
            sentences.append(f"Whether jobs wait less under {other} or under {made.policies[0]} is undecided.")
            continue
        less, more = (other, made.policies[0]) if gap.mean < 0 else (made.policies[0], other)
        low, high = sorted((abs(gap.low), abs(gap.high)))
        mean, span = units.duration(abs(gap.mean)), f"{units.duration(low)} to {units.duration(high)}"
        sentences.append(f"Jobs wait {mean} less under {less} than under {more}, on average ({span}, 95 %).")
    return sentences or ["One seed is not conclusive: --seeds 10 shows whether a difference is due to chance."]


def measures(made: compare.Comparison, only: Sequence[str] = ()) -> sheet.Sheet:
    """Return the mean of each measure by policy, the best value marked where it is certainly better than all others."""
    names = list(only or _shown(made))
    rows, best = [], []
    for r, name in enumerate(names):
        means = [made.mean(p, name) for p in made.policies]
        rows.append((label(name), *with_units(name, means)))
        target = max(means) if name in figures.HIGHER else min(means)
        first = means.index(target)
        others = [policy for policy in made.policies if policy != made.policies[first]]
        values = made.values(made.policies[first], name)
        if name != figures.UTILISATION and all(
            compare.paired(made.values(policy, name), values).decided for policy in others
        ):
            best.append((r, first + 1))
    title = f"Measures, mean of {len(made.seeds)} seeds" if len(made.seeds) > 1 else "Measures, seed 0"
    note = (
        ""
        if len(made.seeds) > 1
        else "One seed, so no interval: --seeds 10 shows whether a difference is due to chance."
    )
    plain = sheet.sheet(title, "|".join(("<measure", *made.policies)), rows, note)
    return sheet.Sheet(plain.title, plain.columns, plain.rows, plain.note, tuple(best))


def differences(made: compare.Comparison, other: str) -> sheet.Sheet:
    """Return the paired difference of another policy to the first, with its interval."""
    rows = []
    for name in _shown(made):
        gap = made.difference(other, name)
        if gap.mean == 0 and gap.half_width == 0:
            continue
        mean, low, high = with_units(name, (gap.mean, gap.low, gap.high), signed=True)
        unsure = f"not significant; {made.policies[0]} is {_seeds_won(made, other, name)}"
        winner = _winner(made, other, name)
        judged = "no verdict" if name == figures.UTILISATION else f"{winner} is better" if winner else unsure
        rows.append((label(name), mean, f"{low} … {high}" if gap.n > 1 else "-", judged))
    equal = len(_shown(made)) - len(rows)
    note = f"Student's t over {len(made.seeds)} pairs; a pair has the same jobs and failures."
    note += f" {equal} measures are equal on every seed." if equal else ""
    title = f"{other} minus {made.policies[0]}: paired difference"
    return sheet.sheet(title, "<measure|difference|95 % interval|<verdict", rows, note)


def label(name: str) -> str:
    """Return a measure's name; times say their unit in the cell."""
    return LABELS.get(name, name.removesuffix(" (s)"))


def value(name: str, number: float, signed: bool = False) -> str:
    """Write a measure in its unit, which is in its name."""
    if math.isnan(number):
        return "-"
    sign = "+" if signed and number > 0 else ""
    if name.endswith("(s)"):
        return sign + units.duration(number)
    if "%" in name:
        return f"{sign}{number:.2f}"
    return f"{sign}{number:,.1f}" if number != int(number) else f"{sign}{number:,.0f}"


def changed(
    first: str, other: str, changes: Sequence[compare.Change], jobs: int, to_first: bool = False
) -> sheet.Sheet:
    """Return the jobs whose wait changed most. The arrows lead from `first` to `other`, or with `to_first` back."""

    def arrow(sides: Sequence[str]) -> str:
        before, after = reversed(sides) if to_first else sides
        return before if before == after else f"{before} → {after}"

    rows = [
        (
            change.job,
            f"{change.gpus:g}",
            arrow(with_units("wait (s)", change.wait_s)),
            arrow([str(nodes) for nodes in change.nodes]),
            arrow([units.bandwidth(mb_s) for mb_s in change.bandwidth_mb_s]),
        )
        for change in changes[:SHOWN]
    ]
    note = f"{units.count(len(changes))} of {units.count(jobs)} jobs changed; these changed most."
    head = "<job|GPUs|wait|nodes|bandwidth"
    return sheet.sheet(f"Jobs that changed: {arrow((first, other))}", head, rows, note)


def moment(time_s: float) -> str:
    """Write a time of a replay. A saved record keeps its Unix times, and other traces begin near 0.

    >>> moment(7200), moment(1_799_000_000)
    ('2 h', '2027-01-03 18:13:20 UTC')
    """
    if not UNIX_TIMES[0] <= time_s < UNIX_TIMES[1]:
        return units.duration(time_s)
    return f"{datetime.datetime.fromtimestamp(time_s, datetime.UTC):%Y-%m-%d %H:%M:%S} UTC"


def parted(first: str, other: str, divergence: compare.Divergence | None) -> sheet.Sheet:
    """Return the first decision in which two policies differ, side by side."""
    if divergence is None:
        return sheet.sheet(
            f"First divergent decision: {first} against {other}", "<", [("none: the decisions are equal",)]
        )
    sides = [_described(line) for line in divergence.lines]
    rows = [(key, sides[0].get(key, "-"), sides[1].get(key, "-")) for key in dict.fromkeys((*sides[0], *sides[1]))]
    title = f"First divergent decision, number {divergence.number} of the log"
    return sheet.sheet(
        title, f"<|<{first}|<{other}", rows, "Each policy has its own scale of scores; muster-sim explain shows them."
    )


def _described(line: dict[str, Any] | None) -> dict[str, str]:
    """Write a log line as fields."""
    if line is None:
        return {"effect": "the log has ended"}
    entry = {
        "time": moment(line["t"]),
        "gang": line["gang"],
        "effect": line["effect"],
        "because": line["because"],
    }
    if "pods" in line:
        places = [f"{node} [{','.join(map(str, gpus))}]" for node, gpus, *_ in line["pods"]]
        entry |= {"domain": line["domain"], "devices": units.listing(places, 4)}
        entry["bandwidth"] = units.bandwidth(line["bandwidth_mb_s"])
    if "says" in line:
        entry["reason"] = line["says"]
    return entry
