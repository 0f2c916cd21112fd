"""The devices that pods get from Muster and from the real allocators of Kubernetes and of NVIDIA's device plugin."""
