"""Questions to copies of the decision machine: when a gang will start, and how many more could."""
