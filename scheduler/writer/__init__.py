"""Writes plans, evictions and Events to the API server, for one leader."""
