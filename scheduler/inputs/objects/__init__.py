"""Parses Kubernetes API objects into immutable values with only the fields that Muster needs."""
