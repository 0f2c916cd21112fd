"""Presents the results of replays as terminal tables, HTML pages, plots and data files."""
