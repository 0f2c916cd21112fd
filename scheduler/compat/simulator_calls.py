"""A function of release 0.1.0 whose many parameters became a `Pool` and others: it takes what it took."""

from typing import Any

from simulator.packing_study import studies


def run(
    folder: Any, policies: Any, seeds: Any, workloads: Any = (), progress: Any = str, *pool: Any, **named: Any
) -> studies.Study:
    """Do what `studies.study` does."""
    return studies.study(folder, policies, seeds, workloads, progress, studies.Pool(*pool, **named))
