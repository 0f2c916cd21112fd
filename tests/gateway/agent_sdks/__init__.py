"""Real agent SDKs and a real identity provider, behind the real Envoy."""
