"""Constraints between gangs and between the pods of one gang, applied around the placement engine."""
