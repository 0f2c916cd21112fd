"""What the objects of each job operator mean as gangs."""
