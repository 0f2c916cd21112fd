"""Muster's hooks behind a real Envoy: latency, processor time, bursts."""
