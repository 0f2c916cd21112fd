"""The cluster as it is now: watched objects, the fleet made of them, and whose each device is."""
