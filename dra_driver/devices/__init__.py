"""The node's discovered devices, under names that stay the same across restarts."""
