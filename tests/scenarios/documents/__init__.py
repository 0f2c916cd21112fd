"""Documents that change while the scheduler runs."""
