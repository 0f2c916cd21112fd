"""Muster behind Envoy Gateway."""
