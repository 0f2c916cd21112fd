"""What Muster foresees of the devices that kube-scheduler allocates."""
