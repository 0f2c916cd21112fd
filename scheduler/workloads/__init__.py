"""Recognise gangs: pods and the objects that made them become workloads. Pure; `recognition.recognize` is the way in."""
