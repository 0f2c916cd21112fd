"""Validates and completes Kueue's objects from a file, as the API server and Kueue's webhooks would."""
