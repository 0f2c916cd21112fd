# Rack rack-1 is serviced on a Tuesday morning.
apiVersion: muster.dev/v1alpha1
kind: Reservation
metadata:
  name: rack-1-service
spec:
  maintenance: true
  domains: [rack-1]
  start: 2027-01-05 08:00
  duration: 4h
  timeZone: Europe/Berlin
---
# The tenant vision gets 64 H100 in one block from Monday to Friday.
apiVersion: muster.dev/v1alpha1
kind: Reservation
metadata:
  name: vision-week
spec:
  tenant: vision
  gpus: 64
  gpuModel: H100
  requiredLevel: block
  start: 2027-01-11T08:00:00Z
  end: 2027-01-15T18:00:00Z
