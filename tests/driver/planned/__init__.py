"""The scheduler and the driver together."""
