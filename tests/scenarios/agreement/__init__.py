"""The admission check, `whatif` and the planner, asked about the same job."""
