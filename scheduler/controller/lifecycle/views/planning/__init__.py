"""Builds the plan for a placement, and checks that its devices are free and that it can still be written."""
