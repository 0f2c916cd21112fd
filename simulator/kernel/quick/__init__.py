"""The queue ``quick``, compiled: twins of ``scheduler.gang.parts.run_times`` and of the pass over the queue, for plain workloads.

run_times     -- how long jobs are expected to run
queues        -- pending jobs, grouped by shape and ordered by starvation deadline
sweeps        -- the waiting jobs of each template
drains        -- the debts of reservations
states        -- the state of a replay, and placement on the current or future cluster
reservations  -- the nodes that are reserved for a starving job
replays       -- waiting for better placements, and the loop
"""
