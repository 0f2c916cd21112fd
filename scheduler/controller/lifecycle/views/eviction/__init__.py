"""Inputs for evictions: disruption budgets, checkpoints and exclusive volumes."""
