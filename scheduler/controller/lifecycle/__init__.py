"""The life cycle of a gang: a step for each phase, and the holds before the queue. No I/O, and no clock of its own.

Start at `reconcile`. A step reads a `Context` and yields `actions`, which the control loop carries out one by one.

In each phase, the gang:

- `Incomplete`: lacks pods, claims or volumes, or a hold applies
- `Invalid`: contradicts itself, or names an object that does not exist
- `New`: is complete, and unknown to the machine
- `Queued`: waits for capacity
- `Reserved`: has devices and no plan yet
- `Writing`: has a plan that is being written
- `Running`: has a written plan
- `Terminating`, `Vanished`: is losing, or has lost, all its pods

A gang under a user's hold or a QueueStop stays `New`, outside the machine (`scheduler/controller/lifecycle/withheld_gangs.py`).
`scheduler/programs/service/loop/control_updates.py` takes such gangs out of the queue in one event, early in a turn.

The owners of state in this package:

- `ServiceRecords`: replicas that await a replacement, pods that bypassed Muster. Changed by `services/`. Lifetime: as
  long as the pod, and at most 11 minutes more.
- `TrackedGang`: a gang's phase, plan, timers and last status. Changed by the life cycle, the loop and the writer, which
  also assign its fields. Lifetime: until the gang ends.
- `ScaleUp`: a gang's request for nodes: progress, pauses, chosen domains. Changed by `node_shortages.py`;
  `node_allotments.py` sets its share of the tenant's limits. Lifetime: while more nodes would help the gang.
- `NodeLimits`: sizes at which node groups did not grow, autoscaled GPU models. Changed by
  `scheduler/programs/service/loop/supply_updates.py`; the machine gets the result as an event, and
  `scheduler/core/gang/queries/added_nodes.py` reads it. Lifetime: until the group outgrows it; the latest 64 groups.
- `GangRegistry`: tracked gangs, and when to reconcile them. Changed by the loop and the life cycle. Lifetime: until the
  gang ends, or the next sweep.
- `QueuePlaces`: positions in the queue. Changed by the loop and the life cycle. Lifetime: while the gang's pods may
  come back.
- `RefusedNodes`: nodes that refused a gang. Changed by the life cycle. Lifetime: in force for up to 30 minutes.
- `Pauses`: pauses after a device conflict, or for another PodGroup. Changed by the life cycle. Lifetime: until it
  expires.
- `Context.victims` and `Context.replaced`: pods that Muster is deleting. Changed by the life cycle and the loop.
  Lifetime: until the pod is gone, or the next sweep.
- `Context.replacement_nodes`: nodes that replacements of unhealthy pods count on. Changed by
  `detectors/unhealthy_pods.py`. Lifetime: the grace period and a minute.
- `LostPods`: when the pods on unreachable nodes are removed. Changed by its own step and by watch events. Lifetime:
  until the pod is gone or the node returns.
- `Recoveries`: gangs that have lost nodes, and go first. Changed by `recovering_gangs.py`. Lifetime: until the gang
  works again, or 11 minutes after its end.
- `SpareCapacity`: free devices that the replacements of lost pods count on. Changed through `LostPods`. Lifetime: two
  minutes.
- `StoppedJobs`: jobs that may not start again. Changed by the life cycle and recovery. Lifetime: the latest 10,000.
"""
