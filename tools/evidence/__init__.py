"""Self-test evidence for the checklist of CNCF's Kubernetes AI conformance."""
