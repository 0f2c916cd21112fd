"""Parts of the decision machine. Each owns some state, changes it in its own methods, and does not know the machine.

The owners of the machine's state, here and in `capacity` and `tenants`. Unless noted, only events change it:

- `Queue`: waiting gangs, and their `Sweeps`. Lifetime: until the gang starts or ends.
- `PlacedGangs`: placed gangs. Lifetime: until the gang loses its devices.
- `Ledger`: use of quotas. Lifetime: as long as the gang is placed.
- `Reservations`: nodes and quota set aside. Lifetime: until it is used, withdrawn or expires.
- `DrainDebts`: reservations that have begun, and their debts. Lifetime: until it is paid and the next reservation
  begins.
- `SchedulingHistories`: a gang's back-off, estimate and budgets, and for whom it backfills. Lifetime: until the gang ends.
- `ExpectedTerminations`: gangs that are about to end, and the waits for them. Lifetime: 30 seconds; for workers without a
  leader, until they end.
- `ClusterCapacity`: free capacity, pods of other schedulers. Lifetime: as long as the node or pod.
- `NodeHealth`: cordoned nodes, failed GPUs. Lifetime: until they recover.
- `NodeFaults`: health signals that fire, recent repairs. Lifetime: while the signal fires; a repair for 30 days.
- `DisruptionLimits`: allowed disruptions, soft time limits that were overrun. Lifetime: until it is updated; the latest
  2,000 overruns.
- `DisruptionLimits`: services that can spare a replica for a move. Changed by the machine's events, which
  `scheduler/controller/lifecycle/services/movable_replicas.py` sends. Lifetime: until the service changes, or one of its replicas
  moves.
- `DisruptionLimits`: pending pods that kube-scheduler would bind to freed GPUs. Changed by the machine's events, which
  `scheduler/programs/service/loop/competitor_updates.py` sends. Lifetime: while the pods are pending.
- `DisruptionLimits`: workloads that were evicted as idle. Changed by the machine's events;
  `scheduler/programs/service/replica/activity/pauses.py` times and stores them. Lifetime: until the preemptor ends, at most a
  day.
- `Notices`: notices of eviction, postponed preemptions, idle victims that await a reading. Changed by
  `handlers/notice_periods.py`. Lifetime: until the eviction or its cancellation.
- `Handover`: what ended replicas leave to their replacements. Changed by `handlers/replica_handovers.py`. Lifetime:
  from `HandoverBegan` to `HandoverEnded`; no pass runs in between.
- `Outbox`: effects. Lifetime: for one event.
"""
