"""The reasons of the Events that the driver records about its node."""

STANDING_BY = "StandingBy"
"""A device plugin or another DRA driver serves the node's GPUs, or pods of theirs remain. Muster's driver publishes no
devices and changes no hardware.

Type: Normal
Remedy: None is needed. To hand the node over to Muster's driver, remove what the message names.
"""

TOOK_OVER = "TookOver"
"""The driver no longer stands by, and now serves the node's GPUs.

Type: Normal
"""

SIMULATED_DEVICES = "SimulatedDevices"
"""The driver has started with `--simulate`. Pods get its GPUs and start, but cannot compute on them.

Type: Warning
Remedy: To end the trial, delete those pods and unset the chart value `driver.simulate`.
"""

HARDWARE_FAILED = "HardwareFailed"
"""NVML has been missing or unresponsive since the driver started or took the node over. The driver publishes no
devices. It releases claims on whole GPUs and refuses everything else.

Type: Warning
Remedy: Install, load or repair the GPU driver. If the library does not match the kernel module (`version mismatch`),
    the process exits after a minute so that the next one loads the right library.
"""

GPU_FAULT = "GpuFault"
"""A GPU has a fault that keeps new pods away, or evicts its pods. The message names the GPU and the fault, such as its
XID.

Type: Warning
Remedy: Run `muster-dra-driver health` in the driver's pod to see what ends the fault. Most need a reset of the GPU.
"""

GPU_NOTICE = "GpuNotice"
"""A GPU reported an error that does not affect other pods, such as the XID of a program's illegal memory access.

Type: Normal
"""

CUDA_UNAVAILABLE = "CudaUnavailable"
"""CUDA cannot start on some GPUs, for example because their libraries were upgraded without a reboot. They get no new
pods. Running pods stay.

Type: Warning
Remedy: Follow the message. The GPUs return within `--discover-s` seconds.
"""

HOOK_NOT_INSTALLED = "HookNotInstalled"
"""The driver cannot copy `nvidia-cdi-hook` to its directory on the host, or the copy cannot run. It uses the host's
container toolkit instead, if there is one.

Type: Warning
Remedy: Free disk space, mount the kubelet's directory without `noexec`, or install `nvidia-container-toolkit-base`.
"""

NOT_SERVING = "NotServing"
"""The driver cannot write to a directory of the kubelet, so the kubelet does not know the driver.

Type: Warning
Remedy: Make the directory writable, and check the chart value `driver.kubeletFolder`.
"""

FOREIGN_MIG_INSTANCES = "ForeignMigInstances"
"""A GPU has MIG instances that Muster did not create. The driver leaves them alone and does not offer the parts of the
GPU that they occupy.

Type: Warning
Remedy: Delete the instances, or let the driver delete them with the node annotation `muster.dev/adopt-mig-instances`.
"""

MIG_INSTANCE_REMOVED = "MigInstanceRemoved"
"""The driver deleted a MIG instance that was left over, or that you handed over. The message says which.

Type: Normal
"""

MIG_MODE_CHANGED = "MigModeChanged"
"""The driver switched the MIG mode of a GPU on demand, or restored it for a prepared claim.

Type: Normal
"""

MIG_MODE_LOST = "MigModeLost"
"""GPUs that were in MIG mode when the driver last ran are no longer. From Hopper on, a reboot ends that mode. The driver
restores it only on GPUs with prepared claims.

Type: Warning
Remedy: Set `--mig-on-demand`, or enable the mode at each boot.
"""

RAILS_NOT_FOUND = "RailsNotFound"
"""A name in the node's annotation `muster.dev/rails` matches no NIC. If none of the names matches, the driver recognises
the rails as it does without the annotation.

Type: Warning
Remedy: Correct the annotation. The message lists the NICs that are rails now.
"""

IMEX_NOT_READY = "ImexNotReady"
"""`nvidia-imex` does not work on a node of an NVLink domain. Until it does, the node takes no gang that spans nodes.

Type: Warning
Remedy: Start `nvidia-imex`, or set `--imex-channel=never` if pods need no NVLink between nodes.
"""

FAULTS_CLEARED = "FaultsCleared"
"""An administrator cleared the faults of a GPU with `muster-dra-driver health clear`. Faults that polling still reports
remain.

Type: Normal
"""

CHECKPOINT_CORRUPT = "CheckpointCorrupt"
"""The driver cannot read its checkpoint, the file that lists the prepared claims. It saves the file as
`checkpoint.json.corrupt-<time>` and rebuilds it from the API server's claims, the CDI files and the MIG instances.

Type: Warning
Remedy: Check the node's disk.
"""

CHECKPOINT_LOST = "CheckpointLost"
"""The checkpoint is missing. The driver rebuilds it from the API server's claims, the CDI files and the MIG instances.

Type: Warning
Remedy: Find out what deleted the file.
"""

CHECKPOINT_UNUSABLE = "CheckpointUnusable"
"""The checkpoint can be neither read nor replaced. The driver neither prepares nor releases claims, and deletes
nothing.

Type: Warning
Remedy: Free disk space, or make the directory writable.
"""

CHECKPOINT_NOT_WRITTEN = "CheckpointNotWritten"
"""The driver could not record the node's current boot in the checkpoint. It keeps the prepared claims and refuses new
ones.

Type: Warning
Remedy: Free disk space, or make the directory writable.
"""

NOT_REBUILT = "NotRebuilt"
"""The checkpoint could not be rebuilt, usually because the API server does not answer. The driver deletes nothing until
the rebuild succeeds.

Type: Warning
Remedy: Correct the error that the message quotes.
"""

REBUILD_FAILED = "RebuildFailed"
"""One claim could not be added to the rebuilt checkpoint. The driver deletes nothing until the rebuild succeeds.

Type: Warning
Remedy: Correct the error that the message quotes.
"""

RESTORE_FAILED = "RestoreFailed"
"""The MIG instance or CDI file of a prepared claim is missing and cannot be recreated. The driver serves the other
claims and retries this one.

Type: Warning
Remedy: Correct the error that the message quotes.
"""

SWEEP_FAILED = "SweepFailed"
"""The driver cannot remove one of its files, MIG instances or MPS daemons that no claim uses any more. It leaves it in
place.

Type: Warning
Remedy: Correct the error that the message quotes.
"""

DEFECT = "Defect"
"""The driver hit an unexpected error, and tries again.

Type: Warning
Remedy: Report it as a bug, with the driver's log.
"""
