"""A user submits a gang."""
