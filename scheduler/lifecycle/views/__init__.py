"""What the cluster shows of one gang: its pods, what runs of it, which nodes refused it, and its placement as a plan."""
