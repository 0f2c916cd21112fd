"""Device selectors: an interpreter of CEL as the API server accepts it."""
