"""Shared code for operators that read pod groups: group labels, PodGroups, minimums and tasks."""
