# The recommended installation, beside the GPU Operator or another device plugin (docs/guides/install.md).
#
#   helm install muster deploy/chart -n muster-system --create-namespace \
#     -f deploy/chart/values-recommended.yaml --set image.registry=REGISTRY
#
# These values differ from the chart's defaults, which stay as they are so that no upgrade begins to evict pods.

driver:
  # The device plugin keeps assigning the GPUs, so nothing privileged is installed.
  enabled: false

scheduler:
  settings:
    # kube-scheduler does not preempt for gated pods. Without this, PriorityClasses would only order the queue, and a
    # team would get lent GPUs back only when the borrower finishes.
    preempt: execute
    # Quotas count the GPUs that a pod blocks with its CPU and memory. Otherwise a team could fill the nodes' memory
    # within its own quota, and keep other teams out of theirs.
    charge: blocked
    # Without this, a job whose node dies hangs until an administrator acts. If the node is only cut off, its pod may
    # still be writing while the replacement runs (docs/guides/gpu-failures.md).
    dead-node-after: 30s
