"""The queue ``quick``, compiled: twins of ``scheduler.gang.forecasts`` and of the pass over the queue, for plain workloads.

run_times  -- how long jobs are expected to run
queues     -- jobs that wait, by shape and in the order of the times when they are due
states     -- all that a replay has, and places on the fleet as it is or will be
replays    -- nodes that are kept, better places, and the loop
"""
