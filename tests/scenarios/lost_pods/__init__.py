"""A running gang loses pods, or its owner."""
