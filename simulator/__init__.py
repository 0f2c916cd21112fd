"""Replays traces through the scheduler's own decision core, offline and in virtual time.

The folders, in the order in which data flows:

commands      -- the commands of `muster-sim`, one per file
trace, fleet  -- readers and generators of jobs and of clusters
kernel        -- compiled equivalents of the engine's hot loops
collectives   -- how a placement changes a job's run time
packing_study -- the published packing experiment (openb)
planning      -- capacity plans: calibration, cases side by side, and the search for the cheapest purchase
observed      -- a cluster's record beside its replay, for `kubectl muster report`
report        -- results as tables, plots and files
"""
