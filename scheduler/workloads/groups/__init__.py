"""What the operators share that read groups of pods: labels, PodGroups, minimums and tasks."""
