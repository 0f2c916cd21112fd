"""The loop that reports events to the decision machine and carries out what it decides.

The loop shares its thread with the webhook and the probes. So a turn takes Kueue's requests and reconciles gangs for
0.1 s, and then yields. The next turns apply changes of nodes and usage, and finish the batch before they take other
gangs, fire the machine's timers or answer Kueue. The order is therefore that of one long turn. One gang's
reconciliation and one scheduling pass are never interrupted.

A thread writes the decision log (`scheduler/record/write_queues.py`). Each turn waits for it, so a decision is logged
before it is carried out. After a wait of 0.25 s, no turn waits until the volume has caught up.

A new leader queues all waiting gangs before it starts any, and so does the end of a stop
(`scheduler/programs/service/loop/reconcile_batches.py`). A status that the last leader has written is not written again
if it still holds, and plans are written before the statuses of other gangs
(`scheduler/controller/writer/write_order.py`).

The owners of state in this package:

- `ReservationRequests`: Kueue's requests, and the Workloads that have ended. Changed by the admission check, the
  informer store and the loop. Lifetime: until the loop takes it.
- `ReservationRequests`: reservations to report, last offers, declined growth. Changed by the loop. Lifetime: until the
  reservation is used or ends; an offer until its Workload ends; growth until it is granted or cancelled.
- `GangSync`: reports about pods without a rank, ignored topology levels and unmanaged devices. Changed by the loop.
  Lifetime: until a check of the gang no longer finds the problem.
- `LateWrites`, `ClaimInheritance` and `SubgroupEvictions`, which `GangSync` holds: searches for other devices,
  inherited claims, subgroups past their grace period. Changed by their own steps. Lifetime: while the write is late,
  the claim is inherited, or the subgroup is below its minimum.
- `ReconcileBatch`, which `GangSync` holds: the rest of a batch. Changed by the loop. Lifetime: until the gang is reconciled.
- `CostlyGangs`, which `GangSync` holds: gangs that are postponed for the cost of their selectors. Changed by the loop.
  Lifetime: until that cost is known, or the pods are gone.
- `Executor`: plans being written, deadlines of Kueue reservations. Changed by actions, and its own tasks. Lifetime: as
  long as the write or reservation.
- `VerdictCache`, which `Reporter` holds: verdicts that equal waiting gangs share. Changed by reports. Lifetime: until
  capacity or the use of quotas changes.
- `Reporter`: refusals for Kueue, idle devices of gangs. Changed by the loop. Lifetime: for one turn of the loop.
- `StatusRefreshes`: which wait reasons are outdated. Changed by the loop. Lifetime: while the gang waits.
- `MixUpdates`: counts of submitted pods, for the pod mix. Changed by each submission and adoption; the machine gets the
  mix as an event. Lifetime: some thousand submissions.
- `Suspensions`, which `GangSync` holds: gangs that are set aside. Changed by the loop. Lifetime: while the cause lasts.
"""
