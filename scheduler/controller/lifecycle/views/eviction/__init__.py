"""Inputs for evictions: disruption budgets, checkpoints, exclusive volumes and consent to second copies."""
