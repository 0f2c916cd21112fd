"""An adapter with the signature of release 0.1.0 for running a simulator study."""

from typing import Any

from simulator.packing_study import studies


def run(
    folder: Any, policies: Any, seeds: Any, workloads: Any = (), progress: Any = str, *pool: Any, **named: Any
) -> studies.Study:
    """Call `studies.study`, collecting the remaining arguments in a `studies.Pool`."""
    return studies.study(folder, policies, seeds, workloads, progress, studies.Pool(*pool, **named))
