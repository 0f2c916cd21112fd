"""Answers about gangs, pods and the fleet for people and programs; nothing is changed."""
