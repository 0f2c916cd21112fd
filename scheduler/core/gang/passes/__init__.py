"""The scheduling pass: it walks the queue, and starts, preempts and moves gangs.

`SchedulingPass.run` in `scheduling_pass.py` follows every event that frees capacity or queues a
gang:

1. Update the reservations of nodes and quota.
2. Order the queue, and let each gang try the ways in turn.
3. Hand out what victims have freed beyond the need.
4. Start resumable gangs on the nodes of starving gangs.
5. Repeat if a reservation has ended, or if a waiting gang may preempt one that has just started.

In the modes `fifo`, `easy` and `backfill`, step 2 ends at the first gang that has quota and gets no capacity. Only the
owners from which it would borrow, and backfill, pass it. With Tenant objects, at most 8 gangs preempt in one pass, and
the others a second later.

A rejection blocks all gangs with the same requests until capacity is freed. What victims leave over counts as freed in
step 3.

`shortcuts.py` leaves out the turns and searches that would fail.
`tests/core/gang/tenants/test_shortcuts.py` shows that a pass decides the same without that. One gang's failure stands for
its equals, so whatever else limits a gang's right to preempt belongs in `Queue._key` or `queue_walks.bars`.
"""
