"""The engine's hot loops, compiled. Optional: without numba the same decisions come from the NumPy engine, slower.

Every function here has a twin, an uncompiled equivalent, in ``scheduler.placement`` or ``scheduler.gang``, and tests
check that both make identical decisions. Nodes are numbered by their tie rank, so that the first of several equal costs
is the one that the total order wants.

arrays         -- fleet, requests and target as flat arrays
fragmentation  -- fragmentation of one node
rules          -- cost of one pod on one node
rows           -- cost rows with block minima
tree           -- the fabric and its occupancy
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

AVAILABLE = importlib.util.find_spec("numba") is not None
"""Whether compiled code can be used here."""
