"""Hierarchical quotas: the tenant tree, usage accounting and fair sharing. A "node" here is a tenant in that tree."""
