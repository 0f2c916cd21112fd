"""Benchmarks with bounds: ``python -m benchmarks NAME``. README.md has methods and results."""
