"""Derives nodes, gangs and usage from a one-time list of API objects, read-only. Every namespace counts as managed."""
