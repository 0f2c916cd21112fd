"""A replica's processes. The *keeper* watches the cluster and publishes its state; *workers* answer requests from that."""
