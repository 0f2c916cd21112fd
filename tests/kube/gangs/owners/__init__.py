"""Tests of the objects that own or group pods."""
