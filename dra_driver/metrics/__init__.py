"""The driver's Prometheus metrics: the use, health and users of its devices, and its own work."""
