"""The demos: `make demo` needs nothing but Python, `make cluster-demo` and `make gateway-demo` use real parts."""
