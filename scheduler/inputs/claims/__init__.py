"""Translates ResourceClaims into the engine's pod requests, and the chosen devices back into claim allocations."""
