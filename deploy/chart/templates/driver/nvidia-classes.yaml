{{- if and (include "muster.hasDriver" .) .Values.driver.nvidiaClasses }}
# The names of NVIDIA's DRA driver for Muster's devices, so that claims written for that driver get them. Only for clusters in
# which that driver serves no GPUs: it has classes of these names itself.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: gpu.nvidia.com
  {{- if .Values.driver.sharesByMemory }}
  annotations: {muster.dev/share-by-memory: "true"}
  {{- end }}
spec:
  selectors:
    - cel:
        expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "gpu"
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: mig.nvidia.com
spec:
  selectors:
    - cel:
        expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "mig"
{{- end }}
