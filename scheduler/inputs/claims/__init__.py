"""Translates ResourceClaims into the engine's pod requests, and the chosen devices back into claim allocations.

Most claims become numbers of GPUs and NICs (`needs`, `pod_requests`). `constrained_devices` adds rules for all others.
"""
