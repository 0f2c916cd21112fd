"""Derives gangs from pods and their owner objects, without I/O. The entry point is `recognition.recognize`."""
