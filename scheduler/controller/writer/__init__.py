"""Writes plans, evictions and Events to the API server, for one leader.

While gangs start, Events and statuses wait for up to 10 s (`start_bursts.py`), and a status that a
later one supersedes is dropped. Nothing that the next leader needs waits: a change of a GangPlacement's spec is written
at once, and recovery sets the phase `Running`.

The leader remembers the last version of each waiting gang's GangPlacement, and writes over it without a read. After a
conflict it reads first. `placement_refresh.py` corrects the pod counts 5 s after a change, and copies
a gang's Events to its GangPlacement. A field of that object must also mean the right thing to the last release, which
reads it after a rollback.

The owners of state in this package:

- `StartBurst`: starts under way, for which Events and statuses wait. Changed by the executor. Lifetime: until at most 1
  s after the plan is written.
- `DeviceFence`: devices that other schedulers may not allocate. Changed by starts, and its own sweep. Lifetime: until
  no pod is pending that was when they were allocated, and at most 11 minutes.
- `GangReports`: changed messages, deferred Events. Changed by reports. Lifetime: for one turn; an Event for 60 s.
- `PlacementWriter`: what each GangPlacement shows. Changed by its writes, and recovery. Lifetime: until the gang ends,
  or the next sweep.
"""
