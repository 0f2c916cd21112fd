"""The scheduler's HTTP endpoints: webhooks, extender, explain API and console."""
