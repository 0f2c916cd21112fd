"""Random episodes on a cluster: what has settled stays as it is when the scheduler restarts, and what it says is true."""
