"""The engine's hot loops, compiled. Optional: without numba the same decisions come from the NumPy engine, slower.

Every function here has a twin, an uncompiled equivalent, in ``scheduler.core.placement`` or ``scheduler.core.gang``, and tests
check that both make identical decisions. Nodes are numbered by their tie rank, so that the first of several equal costs
is the one that the total order wants.

arrays         -- fleet, requests and target as flat arrays
fragmentation  -- fragmentation of one node
rules          -- cost of one pod on one node
rows           -- cost rows with block minima
tree           -- the fabric and its occupancy
standalone_pods -- GPU speeds and racks in the choice of a pod's node
gangs          -- the default domain rule
uneven_gangs   -- gangs with a smaller last pod
peer_rules     -- first fit, and Kueue's domain rules
slowdowns      -- run times by placement
replay         -- the clock, and the queues ``fifo`` and ``skip``
quick          -- the queue ``quick``
backfill       -- the queues ``easy`` and ``backfill``
notices        -- reports the progress of a compilation
references     -- passes tuples by reference
linking        -- has each loop optimised once
inflate        -- the FGD study's protocol
"""

import importlib.util
import warnings


def _problem() -> str:
    if importlib.util.find_spec("numba") is None:
        return "numba is not installed (extra 'sim')"
    try:
        from simulator.kernel import jit, linking, notices, references  # noqa: F401  all that use numba's internals

        linking.check()
    except (ImportError, AttributeError, TypeError, LookupError) as error:
        problem = f"this version of numba is not supported ({error})"
        remedy = "The simulator gives the same results without it, more slowly. Install numba 0.68 for full speed."
        warnings.warn(f"{problem}. {remedy}", RuntimeWarning, stacklevel=1)
        return problem
    return ""


PROBLEM = _problem()
"""Why compiled code cannot be used here, or ""."""
AVAILABLE = not PROBLEM
"""Whether compiled code can be used here."""
