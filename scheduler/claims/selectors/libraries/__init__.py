"""The functions of CEL and of the libraries that Kubernetes adds, by subject; `cel_methods` gives them their names."""
