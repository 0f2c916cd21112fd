"""What other pods, claims and features of nodes leave of the nodes for a pod."""
