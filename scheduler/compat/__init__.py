"""Keeps the Python names of earlier releases working. Nothing in the product uses them.

former_names -- the table of moved and renamed names, read from former_names.txt
hook -- the import hook that serves the table; `scheduler/__init__.py` installs it
members -- former members and parameters of today's classes and functions
removed_parameters -- parameters that are accepted and ignored
scheduler_calls, driver_calls, simulator_calls, editions -- adapters for names that were replaced; imported on first use
"""
