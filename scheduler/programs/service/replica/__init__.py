"""The components of one replica: leader election, terms, HTTP servers, background tasks and the extender's data.

Lists are decoded one object at a time, and only the fields that Muster needs stay. A thread with its own connection
renews the Lease, because one step of the loop can outlast it. That thread stops once the loop has stood still for 60 s.

After an unexpected exception:

- `scheduler/programs/service/replica/suspects.py` finds gangs, nodes and other objects in the variables of the traceback,
  innermost first
- `scheduler/inputs/cluster/quarantines.py` chooses one of them, and times its next attempt
- `scheduler/inputs/cluster/informer_gaps.py` says who needs a kind or an object that the informer store lacks; a new kind needs a
  row there, unless it is an operator's
- `scheduler/programs/service/loop/suspensions.py` keeps such gangs out of the life cycle, and charges and reports them
- `scheduler/programs/service/replica/defects.py` counts failures, and restarts the side tasks that
  `scheduler/programs/service/replica/terms.py` lists

If the machine fails, the decision log ends with a line that names the event. It has no newline, so replays skip it.

The owners of state in this package:

- `SavedState`: the entries of the ConfigMap that a leader leaves to the next. Each `Entry` is defined in the module that
  saves it. Lifetime: one term.
- `ActivityMonitor`: since when GPUs look idle or hung. Changed by each poll of Prometheus. Lifetime: while the workload
  runs.
"""
