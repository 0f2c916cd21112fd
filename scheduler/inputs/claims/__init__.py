"""Translates ResourceClaims into the engine's pod requests, and the chosen devices back into claim allocations.

If a constraint covers only some of a pod's GPUs, or if the constraints of a gang cover different devices, the pods may
wait although kube-scheduler could place them.
"""
