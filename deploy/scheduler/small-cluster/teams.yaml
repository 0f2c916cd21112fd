# Quotas, priorities and namespaces for 16 nodes of 8 GPUs. Each namespace counts against the Tenant of its name.
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: vision}
spec:
  quotas: [{nominal: 48}]
---
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: speech}
spec:
  quotas: [{nominal: 48}]
---
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: serving}
spec:
  quotas: [{nominal: 24}]
---
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: notebooks}
spec:
  quotas: [{nominal: 8, borrowingLimit: 0}]
  timeLimit: 12h
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: gpu-low}
value: -5
description: Jobs that use spare GPUs, and are preempted first.
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: gpu-high}
value: 1000
description: Jobs that preempt the other jobs of their team.
---
apiVersion: v1
kind: Namespace
metadata:
  name: vision
  labels: {muster.dev/managed: "true"}
---
apiVersion: v1
kind: Namespace
metadata:
  name: speech
  labels: {muster.dev/managed: "true"}
---
apiVersion: v1
kind: Namespace
metadata:
  name: serving
  labels: {muster.dev/managed: "true"}
---
apiVersion: v1
kind: Namespace
metadata:
  name: notebooks
  labels: {muster.dev/managed: "true"}
