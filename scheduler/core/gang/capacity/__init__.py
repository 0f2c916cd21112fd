"""What is free in the cluster, given its nodes, their health and the pods of other schedulers."""
