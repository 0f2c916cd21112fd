"""A gang's life cycle, from its first pod to its end."""
