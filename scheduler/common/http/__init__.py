"""HTTP serving: listeners, TLS, limits, and the JSON that Kubernetes sends to webhooks and extenders."""
