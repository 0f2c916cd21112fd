"""Predicts the availability of other drivers' devices, which kube-scheduler allocates.

Muster does not preempt pods that hold such devices through a different DeviceClass. If the devices have
``bindingConditions``, the pods of a gang can start at different times.
"""
