"""Muster's Kubernetes API client. The scheduling core does not import it.

access        connection settings from a kubeconfig or service account; `credentials` authenticates
client        get, paginated list, create, patch, apply and delete over one connection pool
errors        exceptions for error responses
json_objects  type aliases for decoded objects
paths         URL paths of collections and objects
watch         list-and-watch with reconnection
timestamps    RFC 3339 formatting and parsing
backoffs      exponential backoff
"""
