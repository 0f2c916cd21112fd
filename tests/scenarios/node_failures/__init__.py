"""A node fails, is cordoned or refuses pods."""
