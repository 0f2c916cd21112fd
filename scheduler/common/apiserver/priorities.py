"""What the API server lets the value of a PriorityClass be."""

LEAST, MOST = -(2**31), 1_000_000_000
"""Higher ones are Kubernetes' own."""
