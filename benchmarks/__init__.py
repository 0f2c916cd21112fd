"""Benchmarks with bounds: ``python -m benchmarks core``, ``openb``, ``stock``, ``driver`` and ``live``."""
