"""What the decision machine does about each event. Handlers have no state, and change it through its owners."""
