# Twelve nodes for large.yaml. Change the start before you apply it.
apiVersion: muster.dev/v1alpha1
kind: Reservation
metadata: {name: vision-large}
spec:
  tenant: vision
  gpus: 96
  start: 2027-01-09T08:00:00Z
  duration: 12h
