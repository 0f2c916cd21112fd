"""What a look at a gang does in each phase of its life: incomplete, running, at its end."""
