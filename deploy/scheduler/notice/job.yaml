# Runs train.py with notice of evictions. It needs a PersistentVolumeClaim "checkpoints", and the script:
#   kubectl create configmap train --from-file deploy/scheduler/notice/train.py
apiVersion: batch/v1
kind: Job
metadata:
  name: train
  annotations:
    muster.dev/resumable: "true"
    muster.dev/notice-period: 5m
spec:
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: pytorch/pytorch
          command: [torchrun, --standalone, --nproc-per-node=2, /script/train.py]
          env:
            - {name: STEPS, value: "100000"}
            - {name: NOTICE, value: /etc/muster/eviction-time}
            - {name: CHECKPOINT, value: /checkpoints/train.pt}
            # For reporting the checkpoint, if the service account may patch pods.
            - {name: ACCOUNT, value: /var/run/secrets/kubernetes.io/serviceaccount}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_URL, value: "https://kubernetes.default.svc/api/v1/namespaces/$(NAMESPACE)/pods/$(POD)"}
          resources:
            limits: {nvidia.com/gpu: 2}
          volumeMounts:
            - {name: notice, mountPath: /etc/muster}
            - {name: script, mountPath: /script}
            - {name: checkpoints, mountPath: /checkpoints}
      volumes:
        - name: notice
          downwardAPI:
            items:
              - path: eviction-time
                fieldRef: {fieldPath: "metadata.annotations['muster.dev/eviction-time']"}
        - {name: script, configMap: {name: train}}
        - {name: checkpoints, persistentVolumeClaim: {claimName: checkpoints}}
