"""What the fleet derives for each node: its source of GPUs, its devices, and the taints on them."""
