"""Lists the tests that cost too much for `make test`, from the JUnit reports of a run: ``make durations``."""

import argparse
import functools
import re
import statistics
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).parents[1]
LIST = ROOT / "tests/slow.txt"
LIMIT_S = 0.15
"""The processor time that the cases of a test function may take on average."""
HEAD = "# Too slow for `make test`. Written by `make durations`.\n"

type Costs = Mapping[str, list[float]]
"""The processor time of each case, by test function."""


def function_of(node_id: str) -> str:
    """Return the ID of a test without its parameters and its xdist group."""
    return re.split(r"[\[@]", node_id, maxsplit=1)[0]


@functools.cache
def slow_functions() -> frozenset[str]:
    return frozenset(line for line in LIST.read_text().splitlines() if not line.startswith("#"))


def read(report: Path) -> Costs:
    """Return the costs of the tests that passed."""
    costs = defaultdict(list)
    for case in ElementTree.parse(report).iter("testcase"):
        values = {each.get("name"): each.get("value", "") for each in case.iter("property")}
        if "cpu_s" in values and not {"skipped", "failure", "error"} & {child.tag for child in case}:
            costs[values["function"]].append(float(values["cpu_s"]))
    return costs


def updated(listed: Iterable[str], costs: Costs, limit_s: float) -> list[str]:
    """Return the new list. A function that was not measured stays on it while it exists."""
    unmeasured = {name for name in listed if name not in costs and _exists(name)}
    slow = {name for name, cases in costs.items() if statistics.mean(cases) > limit_s}
    return sorted(unmeasured | slow)


def _exists(function: str) -> bool:
    file, name, *_ = function.split("::")
    return (ROOT / file).exists() and name in (ROOT / file).read_text()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("reports", type=Path, nargs="+")
    costs: dict[str, list[float]] = {}
    for report in parser.parse_args().reports:
        measured = read(report)
        print(f"{report.stem}: {sum(map(sum, measured.values())) / 60:.1f} core-minutes")
        costs |= measured
    slow = updated(slow_functions(), costs, LIMIT_S)
    LIST.write_text(HEAD + "".join(f"{name}\n" for name in slow))
    rest = sum(sum(costs[name]) for name in costs.keys() - set(slow))
    print(f"{len(slow)} functions are listed in {LIST.relative_to(ROOT)}; the others take {rest / 60:.1f} core-minutes")


if __name__ == "__main__":
    main()
