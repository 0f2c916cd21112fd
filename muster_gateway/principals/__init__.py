"""Authentication: finds the principal that a request's credentials prove, or the reason why they are invalid."""
