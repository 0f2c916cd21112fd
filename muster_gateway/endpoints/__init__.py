"""Endpoints of inference pools: which of them suit a request, by tenant and by the health of their devices."""
