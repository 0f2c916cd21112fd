"""A week on the API server and the controllers of the scenarios, in virtual time."""
