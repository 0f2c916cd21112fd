"""What the scheduler counts and measures, for Prometheus."""
