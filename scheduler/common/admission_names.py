"""Names of Muster's admission policies and webhook configurations, shared by installation and removal."""

PLACEMENT = "muster-placement"
"""The scheduler's admission policy."""

DRIVER_UPGRADES = "muster-driver-upgrades"
"""The policy that lets the GPU Operator find the pods on Muster's GPUs."""

ADMIN_ACCESS = "muster-admin-access"
"""The policy that lets requests for admin access tolerate the taint of Muster's devices."""

QUEUE = "muster-queue"
"""The policy that refuses pods which bypass the queue."""

POOLS, REQUIREMENTS, APPROVALS = "muster-serving-pools", "muster-gateway-requirements", "muster-gateway-approvals"
"""The gateway's policies and webhook configurations.

The API server calls webhooks in name order. `muster-scheduler` must sort first, because it gives all pods of a gang the
same decision id, and later webhooks preserve an existing id.
"""
