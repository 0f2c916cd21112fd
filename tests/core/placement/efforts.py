"""A search effort at which small cases are solved exactly."""

from hypothesis import HealthCheck, settings

THOROUGH = settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
