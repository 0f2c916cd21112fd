"""Other drivers' devices. kube-scheduler allocates them, unless a claim also requests Muster's (`named_devices`).

Muster does not preempt pods that hold such devices through a different DeviceClass. If the devices have
``bindingConditions``, the pods of a gang can start at different times.
"""
