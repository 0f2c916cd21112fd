"""The reasons in the status of a GangPlacement, other than a lack of capacity (`reasons.Reason`) and its phase."""

INCOMPLETE = "Incomplete"
"""The gang is missing something that it needs before it can be placed, such as pods, claims, volumes or admission by
Kueue. A running gang has this reason when it has lost pods.

Remedy: The message says what is missing. If pods are missing, read the Events of their controller: a ResourceQuota or
    an admission webhook may be refusing them.
"""

INVALID = "Invalid"
"""The workload contradicts itself or names an object that does not exist. Pods that already run are not affected.

Remedy: Correct the field that the message names. For most kinds of workload you must recreate the object to change its
    pod template.
"""

SET_ASIDE = "SetAside"
"""Muster hit an internal error while processing this gang, or cannot read something that the gang depends on. Its
running pods keep their devices, and its other pods wait.

Remedy: The message names the cause, and the scheduler's log has the error. A change to the workload makes Muster try
    again.
"""

HELD = "Held"
"""The workload, or one of its pods, has the annotation `muster.dev/hold: "true"`. It keeps its position in the queue, and
reserves nothing. A running gang has this reason if it has additional pods that are waiting.

Remedy: Run the `kubectl muster release` command that the message shows.
"""

QUEUE_STOPPED = "QueueStopped"
"""An administrator has stopped new starts for the gang's tenant, for one of its ancestors, or for the cluster. The gang
keeps its position in the queue, and reserves nothing.

Remedy: Wait, or ask an administrator to run `kubectl muster resume`. `kubectl get queuestops` lists the stops.
"""

WAITS_FOR_DEVICES = "WaitsForDevices"
"""No node publishes devices of the DeviceClass that the gang requests. This is normal in a cluster that scales up from
zero GPU nodes.

Remedy: If the nodes exist, check that their DRA driver runs and that `kubectl get resourceslices` lists their devices.
"""

WAITS_FOR_NODES = "WaitsForNodes"
"""The gang would not fit on the current nodes even if they were empty, so it is waiting for new nodes. This reason
appears only if the cluster has a node autoscaler, or has no GPU nodes at all.

Remedy: None is needed during a scale-up. If the GPU nodes exist, check that their device plugin runs.
"""

SCALE_UP_STALLED = "ScaleUpStalled"
"""The gang needs more nodes, but none has been added for `--scale-up-s` seconds. If the gang was preventing empty nodes
from being removed, Muster has paused its request for nodes until the time in the message. The gang still starts as soon
as it fits.

Remedy: Check the limits of the node pool, the cloud's quota and the autoscaler's Events. To end a pause early, recreate
    the workload.
"""

WAITS_FOR_KUEUE = "WaitsForKueue"
"""Muster told Kueue that the gang does not fit, and Kueue has not asked again yet. The message repeats the last answer.

Remedy: Look at the conditions of the gang's Workload. Kueue asks again after it has requeued the Workload and reserved
    quota for it.
"""

RESERVED = "Reserved"
"""Devices are reserved for the gang, but its pods cannot take them yet, for example because they have not been created.
A running gang has this reason while nodes are reserved for pods that its owner creates later.

Remedy: None is needed if it passes quickly. Otherwise, the message names the obstacle. A reservation for pods that do
    not exist expires after `--reservation-s` seconds.
"""

DEVICES_IN_USE = "DevicesInUse"
"""The gang has a placement, but other claims still hold its devices. Usually these belong to preempted pods that are
terminating.

Remedy: Wait for the grace period of those pods. If they are stuck in Terminating, check their node and their
    finalizers.
"""

ROLLED_BACK = "RolledBack"
"""The gang's placement could not be written completely, so Muster undid it. The gang will be placed again.

Remedy: None is needed if it happens once. If it repeats, the message has the API server's error.
"""

NOT_UNGATED = "NotReleased"
"""The gang has its devices, but Muster could not remove the scheduling gate from all its pods.

Remedy: The message has the API server's error. Look for an admission webhook or policy that refuses updates of the
    pods.
"""

NOT_BOUND = "NotBound"
"""The gang's pods are ungated, but their scheduler has not bound them to their nodes.

Remedy: The message quotes kube-scheduler's refusal, if there is one. Check that the pods' `schedulerName` names a
    running scheduler. After `--bind-s` seconds, Muster deletes the pods if they have a controller, and places their
    replacements.
"""

NOT_STARTED = "NotStarted"
"""The gang's pods are bound and hold their devices, but none of them can start, for example because an image cannot be
pulled.

Remedy: Run `kubectl describe` on the pod that the message names. Correct the cause or delete the workload, which frees
    the devices.
"""

UNHEALTHY = "Unhealthy"
"""A pod of the gang is on a faulty GPU or node, or the node cannot start its container. The gang keeps its devices.

Remedy: Delete the pod that the message names, or set `muster.dev/replace-unhealthy-pods: "true"`. For an unreachable
    node, follow the message.
"""

DEVICE_CONFLICT = "DeviceConflict"
"""Another claim holds a device that a pod of this gang also has.

Remedy: If Muster does not replace its own pod, delete one of the two pods. Check that the ValidatingAdmissionPolicy
    `muster-device-fence` exists.
"""

DEVICES_NOT_PUBLISHED = "DevicesNotPublished"
"""The gang was placed by an earlier leader, and one of its nodes does not publish its devices at the moment. The pods
keep running, and Muster resumes managing the gang when the devices are back.

Remedy: Check the DRA driver's pod on the node that the message names.
"""

IDLE = "Idle"
"""The gang is running, but has used none of its GPUs for `--idle-after`.

Remedy: Stop the workload if it no longer needs them. The message says whether it can be preempted for this.
"""

HUNG = "Hung"
"""The gang's GPUs have shown full utilisation at low power for `--idle-after`, as they do when a collective hangs.

Remedy: Check the logs of all its pods, and restart the job if it makes no progress. Muster does not evict it for this.
"""

TIME_LIMIT = "TimeLimitExceeded"
"""The gang was evicted at its hard time limit. A job does not start again, and its recreated pods stay gated.

Remedy: Raise the limit that the message names. If the job has failed, recreate it too.
"""

ENDING = "Ending"
"""The gang's pods are terminating. They hold their devices until they are gone.

Remedy: None is needed. If it lasts beyond the pods' grace period, the message says which pod is stuck and why.
"""
