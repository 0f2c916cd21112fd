"""Describes how the devices of a placement are connected. No decision depends on anything here."""
