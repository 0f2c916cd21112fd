apiVersion: muster.dev/v1alpha1
kind: Columns
spec:
  name: Ticket
  submit: Queued
  duration: Duration (h)
  gpus: Cards
  tenant: Crew
