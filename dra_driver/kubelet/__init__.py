"""The driver's gRPC services for the kubelet: registration, sockets, claim calls and the health stream."""
