"""Deployments and other services beside jobs."""
