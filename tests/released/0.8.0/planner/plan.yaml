apiVersion: muster.dev/v1alpha1
kind: Plan
spec:
  trace: ../simulator/jobs.csv
  fleet: ../documents/fleet.yaml
  queue: easy
  policy: muster
  cases:
  - {name: more machines, add: {hgx-h100: 4}, leastBandwidth: 80, patienceS: 3600}
  - {name: more jobs, load: 1.4, faults: ../documents/faults.yaml}
  - {name: quotas, quota: ../documents/quotas.yaml, preempt: true}
  - {name: an outage, outages: [{domain: training, start: 2h, duration: 1d}]}
  goal: wait p90 < 30min
  grow: hgx-h100
  growthPercent: 5
  price: 2.5
