"""The account of GPU-hours, which the live scheduler and the simulator keep in the same way."""
