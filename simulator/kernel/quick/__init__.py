"""The queue ``quick``, compiled, for plain workloads.

Its functions are twins of ``scheduler.core.gang.parts.run_times`` and of the pass over the queue.

run_times     -- how long jobs are expected to run
queues        -- pending jobs, in request groups and ordered by starvation deadline
sweeps        -- the waiting jobs of each template
drains        -- the debts of reservations
states        -- the state of a replay, and placement on the current or future cluster
reservations  -- the nodes that are reserved for a starving job
replays       -- waiting for better placements, and the loop
"""
