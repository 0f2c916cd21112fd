"""Parts of the decision machine. Each owns some state, changes it in its own methods, and does not know the machine."""
