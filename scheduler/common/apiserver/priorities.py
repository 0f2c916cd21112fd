"""The valid range of a user-defined PriorityClass value."""

LEAST, MOST = -(2**31), 1_000_000_000
"""Higher values are reserved for Kubernetes' system classes."""
