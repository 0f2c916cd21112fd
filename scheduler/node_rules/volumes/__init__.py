"""What volumes leave of the nodes for a pod."""
