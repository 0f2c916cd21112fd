apiVersion: v2
name: muster
description: Places gangs of GPU pods on the right devices of a cluster, and explains every decision.
type: application
version: 0.9.0
appVersion: 0.9.0
# "-0" lets the versions of vendors through, such as 1.34.4-gke.1047000.
kubeVersion: ">=1.34.0-0"
keywords: [gpu, scheduler, dra, gang, nvlink, mig]
