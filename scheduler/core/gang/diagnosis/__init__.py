"""Finds the constraint that blocks a gang, by rerunning the engine with one kind of constraint dropped at a time."""
