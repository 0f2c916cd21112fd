# NICs are devices of the same driver, so every class asks for the type.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: gpu.muster.dev
spec:
  # Pods may ask for `resources.limits: {muster.dev/gpu: 1}` instead of a claim, from 1.36 on. Older servers
  # drop the name, and Argo CD would write it for ever. Write
  # nvidia.com/gpu for the manifests of NVIDIA's device plugin, once neither that nor NVIDIA's own class is in the cluster.
  extendedResourceName: muster.dev/gpu
  selectors:
    - cel:
        expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "gpu"
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: mig.muster.dev
spec:
  selectors:
    - cel:
        expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "mig"
---
# GPUs that may be divided: claims ask for a share with capacity.requests.milli.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: shared.muster.dev
spec:
  selectors:
    - cel:
        expression: >-
          device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "gpu"
          && device.attributes["gpu.muster.dev"].shareable && !device.attributes["gpu.muster.dev"].migEnabled
---
# GPUs with NVLink neighbours; a claim for several adds matchAttribute gpu.muster.dev/nvlinkIsland.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: nvlink.muster.dev
spec:
  selectors:
    - cel:
        expression: >-
          device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "gpu"
          && "nvlinkIsland" in device.attributes["gpu.muster.dev"]
---
# The rails, and all NICs of a node without rails. During an upgrade, some drivers publish no network yet.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: nic.muster.dev
spec:
  selectors:
    - cel:
        expression: >-
          device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "nic"
          && !("network" in device.attributes["gpu.muster.dev"] && device.attributes["gpu.muster.dev"].network == "host")
---
# The ports of the front-end and storage networks.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: host-nic.muster.dev
spec:
  selectors:
    - cel:
        expression: >-
          device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "nic"
          && "network" in device.attributes["gpu.muster.dev"] && device.attributes["gpu.muster.dev"].network == "host"
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: accelerator.muster.dev
spec:
  selectors:
    - cel:
        expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "accelerator"
