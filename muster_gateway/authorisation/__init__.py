"""Decides whether a request may pass, in the same way for gRPC, HTTP and AuthZEN."""
