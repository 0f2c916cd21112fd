"""Implements a Kueue AdmissionCheck controller."""
