"""The few fields that are read of each kind of API object, as values."""
