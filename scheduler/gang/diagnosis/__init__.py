"""Finds the constraint that blocks a gang, by asking the engine again with one kind of constraint dropped at a time."""
