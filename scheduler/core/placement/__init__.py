"""The placement engine: pure functions that choose nodes and devices for a gang on a `Snapshot`.

feasibility -- how many pods fit on each node and in each domain; why not more
packing     -- domain rules: the pods of a gang to nodes
score       -- the cost of one pod on each node, one rule per function
pricing     -- what free devices are worth to the expected workload
evictions   -- which gangs would have to be preempted or moved; plans only
links       -- how the chosen devices are connected, and whether better ones exist; decides nothing
"""
