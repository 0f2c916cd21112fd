"""How Muster speaks with the Kubernetes API server; both services use it, the core does not know it.

access       where the server is, from kubeconfig files or a service account; `credentials` proves who asks
client       one connection pool: get, list in pages, create, patch, apply, delete; bodies stay bytes on request
errors       what the server answers when it refuses
json_objects  the types of objects, read or being written
paths        where collections and objects are
watch        a list and the changes after it, for as long as the caller listens
timestamps   times as the API writes them
backoffs     growing pauses between attempts
"""
