"""The sentences that users read in Events, statuses and explanations."""
