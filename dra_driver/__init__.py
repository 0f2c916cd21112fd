"""The DRA driver of a GPU node: publishes its devices, prepares claims, watches health.

ownership            -- whether the node is Muster's; `hardware_access.py` opens the GPUs and `offers.py` publishes them
                        only then
backends, simulation -- chooses between the hardware and a simulated machine, which implements the same interfaces
probe                -- NVML and sysfs: the hardware of the node
probe/nvlinks        -- NVLinks and fabrics: which GPUs are joined, and how fast
devices              -- names of devices that outlast restarts and lost GPUs
health               -- faults of GPUs, their taints, the health stream
publish              -- ResourceSlices: what must be written, then the writes
kubelet              -- registration and the kubelet's calls
claims               -- the steps of a prepare as pure values, and the checkpoint
claim_lifecycle      -- carries the steps out, in an order that survives a kill at any write
device_sharing       -- MIG instances and MPS daemons
containers           -- what a container receives: CDI files, metadata
protocols            -- the code that is generated from the kubelet's gRPC definitions
conformance          -- tests any DRA driver against the kubelet's contract
metrics, commands    -- metrics; `discover`, `slices`, `health`, `doctor`
"""
