"""Models how a job's placement changes its run time, through the speed of its collective operations."""
