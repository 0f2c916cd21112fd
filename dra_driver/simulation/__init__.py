"""Simulates a machine model instead of hardware, to try Muster on nodes without GPUs."""
