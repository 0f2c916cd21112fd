"""What the leader does for a service as a whole, beside the life cycles of the gangs that are its replicas."""
