"""A gang needs capacity that others hold."""
