"""An adapter with the signature of release 0.1.0 for running a simulator study."""

from typing import Any

from simulator.packing_study import studies


def run(
    folder: Any, policies: Any, seeds: Any, workloads: Any = (), progress: Any = str, *pool: Any, **named: Any
) -> studies.Study:
    """Run a study in the simulator, with the worker pool's settings as separate arguments, as in earlier releases."""
    return studies.study(folder, policies, seeds, workloads, progress, studies.Pool(*pool, **named))
