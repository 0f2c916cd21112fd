"""Compares a cluster's recorded jobs with their replay under Muster, for ``kubectl muster report``."""
