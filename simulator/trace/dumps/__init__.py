"""The parts of the reader of Kubernetes dumps: which objects form a workload, which GPUs it held, and when."""
