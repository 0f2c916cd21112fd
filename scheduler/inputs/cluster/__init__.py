"""The cluster cache: watched API objects, the inventory of nodes and devices, and which scheduler owns each device.

Only Muster's driver publishes links. Elsewhere they are assumed from the machine model, or unknown. On a plugin's node
a set of GPUs only counts them (`scheduler/core/snapshot/plugin_gpus.py`), and no claim reserves them. So
`scheduler/controller/lifecycle/views/planning/plugin_capacity.py` counts again before pods are ungated, and
`scheduler/controller/lifecycle/phases/partial_starts.py` ends a start that another pod has spoiled.

When a node changes, only its devices are read again, and only its path in the fabric's graph is updated
(`scheduler/inputs/cluster/live_fabric.py`). Its row is spliced into the arrays of the cluster
(`scheduler/core/snapshot/topologies.py`). The other nodes keep their occupancy (`scheduler/core/gang/capacity/fleet_changes.py`),
and the decision log stores the difference.

The owners of state in this package:

- `ClusterCache`: API objects and their indexes. Changed by the informer store; readers add subscriptions. Lifetime:
  as long as the object.
- `KueueWorkloads`: which of Kueue's Workloads borrow, and the pods that follow their admission. Changed by the informer
  store; the life cycle adds subscriptions. Lifetime: as long as the Workload or pod.
- `ServiceIndex`: the replicas that each service wants and has. Changed by the informer store. Lifetime: as long as
  the object or a pod.
- `PendingChanges`: changes that the loop has yet to handle. Changed by the cache and the loop. Lifetime: until the loop
  takes it.
- `PlanIndex`: pods and claims of plans, and their victims. Changed by the loop and the life cycle. Lifetime: as long as
  the plan or the victim.
- `PlanIndex.assumed`: pods that Muster is binding, companions that it has just ungated. Changed by the binder, through
  `ClusterCache.assume`. Lifetime: until the informer store shows the node, or the binding fails.
- `PlanIndex.set_aside`: nodes of gated companions. Changed by the action `SetAside`. Lifetime: until the pod is
  assumed, or its gang has no placement.
- `HealthMonitor`: failed starts, notices of maintenance, which signals are failures. Changed by the informer store and the
  loop. Lifetime: while the signal fires; a failed start for a day.
- `TopologyManagers`: NodeResourceTopology objects, and each node's last rejection by its Topology Manager. Changed by
  the informer store and by `HealthMonitor`. Lifetime: as long as the object; a rejection for 30 days.
- `AdmissionFacts`: tenants, stops and overrides, admission plugins, the node autoscaler, whether the webhook answers.
  Changed by the loop, and a probe of the API server. Lifetime: until it is updated.
- `Quarantine`: objects that caused exceptions. Changed by the process, between terms. Lifetime: until the next attempt.
"""
