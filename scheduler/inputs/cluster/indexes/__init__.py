"""Indexes and caches that avoid scanning or decoding every pod in the cluster."""
