"""Tests of the look-ups of pods and of their terms."""
