"""Scoring rules, each a function that gives the integer cost of one pod on a set of nodes. Lower is better.

feasible      -- which nodes fit the pod at all
fragmentation -- the GPU capacity that the expected workload could not use (FGD's measure), in exact integers
opportunity   -- the default rule, which prices the capacity that a placement uses up
known_costs   -- that rule's costs for the states of a node that it has scored before
rings         -- the bandwidth that a node's free GPUs offer
published     -- the rules of the FGD study: random, dot product, clustering, packing, best fit, FGD
kubernetes    -- kube-scheduler's least and most allocated, and DRA's first fit

Every rule is ``rule(tables, snapshot, wanted, nodes) -> (cost, gpu)``. The int64 costs are meaningful only where the
pod fits. `gpu` is the GPU chosen on each node for a share, and otherwise -1.
"""
