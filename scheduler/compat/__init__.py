"""Keeps the Python names of earlier releases working. Nothing in the product uses them.

former_names -- the table of moved and renamed names, read from former_names.txt
hook -- the import hook that serves the table; `scheduler/__init__.py` installs it
members -- former members and parameters of today's classes and functions
removed_parameters -- parameters that are accepted and ignored

The other modules have adapters for names that were replaced, by subject. They are imported on first use.
"""
