"""The functions of CEL and of the Kubernetes CEL libraries, by subject. `cel_methods` registers them by name."""
