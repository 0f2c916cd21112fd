"""How a muster.dev document takes effect in a running scheduler, as a custom resource or as a file.

One reader for each kind serves the webhook, the control loop and the simulator. A document that it refuses changes nothing:
the last accepted version stays in force, also under the next leader.
"""
