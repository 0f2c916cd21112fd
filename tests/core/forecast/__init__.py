"""Tests of what is expected of gangs."""
