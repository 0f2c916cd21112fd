# Two GPUs and 16 CPUs of one NUMA node. This needs Muster's driver and dra-driver-cpu.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: two-gpus-with-cpus}
spec:
  spec:
    devices:
      requests:
        - name: gpus
          exactly: {deviceClassName: gpu.muster.dev, count: 2}
        - name: cpus
          exactly: {deviceClassName: dra.cpu, capacity: {requests: {dra.cpu/cpu: "16"}}}
      constraints:
        - matchAttribute: resource.kubernetes.io/numaNode
