"""The same random workloads and faults in a managed and in an unmanaged namespace."""
