"""Muster as an admission check of Kueue."""
