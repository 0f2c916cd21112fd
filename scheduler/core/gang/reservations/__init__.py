"""Capacity that the decision machine reserves for gangs which can't start yet."""
