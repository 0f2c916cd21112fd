"""Applies the GatewayPolicy to new pods: sets their tenant and priority class, and checks their namespace's requirements."""
