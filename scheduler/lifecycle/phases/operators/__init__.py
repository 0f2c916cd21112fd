"""What the operators of single frameworks mean by their PodGroups."""
