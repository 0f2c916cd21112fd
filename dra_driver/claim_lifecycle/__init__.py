"""Prepares and unprepares claims on the hardware, and reconciles the hardware with the checkpoint."""
