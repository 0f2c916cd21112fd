"""Inputs for choosing preemption victims: disruption budgets, checkpoints and exclusive volumes."""
