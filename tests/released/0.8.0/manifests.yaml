apiVersion: v1
kind: Namespace
metadata:
  name: muster-system
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    app.kubernetes.io/name: muster-records
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: approvals.muster.dev
spec:
  group: muster.dev
  scope: Namespaced
  names:
    plural: approvals
    singular: approval
    kind: Approval
    listKind: ApprovalList
    shortNames:
    - appr
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Principal
      type: string
      jsonPath: .spec.principal
      description: Who wants it
    - name: Wants
      type: string
      jsonPath: .spec.wants
    - name: Tenant
      type: string
      jsonPath: .spec.tenant
    - name: State
      type: string
      jsonPath: .status.state
    - name: By
      type: string
      jsonPath: .status.by
      description: Who answered
    - name: Rule
      type: string
      jsonPath: .spec.rule
      priority: 1
    - name: Reason
      type: string
      jsonPath: .status.reason
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: A request that a person must approve before the gateway allows it. muster-gateway creates the object. The approver writes its status, which cannot be changed afterwards.
        required:
        - spec
        x-kubernetes-validations:
        - rule: '!has(oldSelf.status) || (has(self.status) && self.status == oldSelf.status)'
          message: it is answered already
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            description: What is requested. It cannot be changed.
            required:
            - principal
            - wants
            - rule
            - validSeconds
            - uses
            x-kubernetes-validations:
            - rule: self == oldSelf
              message: what was asked can't be changed
            properties:
              principal:
                type: string
                maxLength: 2048
                description: The identity that made the request.
              actors:
                type: array
                maxItems: 16
                description: The identities that act on behalf of the principal, the current one first.
                items:
                  type: string
                  maxLength: 2048
              tenant:
                type: string
                maxLength: 253
                description: The tenant of the principal.
              rule:
                type: string
                maxLength: 253
                description: The rule of the GatewayPolicy that requires the approval.
              wants:
                type: string
                maxLength: 1024
                description: A one-line summary of the action.
              asked:
                type: string
                format: date-time
                description: When the approval was requested.
              validSeconds:
                type: number
                minimum: 0
                description: How long the answer is valid.
              uses:
                type: integer
                minimum: 1
                description: How many times the action may be performed.
              request:
                type: object
                description: 'Details of the request: method, host, path, pool, model, tool, action, arguments, target, headers, body and context.'
                maxProperties: 16
                additionalProperties:
                  type: string
                  maxLength: 65536
          status:
            type: object
            description: The answer.
            required:
            - state
            - by
            - at
            properties:
              state:
                type: string
                enum:
                - Approved
                - Denied
                description: Whether the request is approved.
              by:
                type: string
                minLength: 1
                maxLength: 2048
                description: The name of the user who answered.
              at:
                type: string
                format: date-time
                description: When the answer was given.
              reason:
                type: string
                maxLength: 1024
                description: The approver's comment.
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-approver
rules:
- apiGroups:
  - muster.dev
  resources:
  - approvals
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - muster.dev
  resources:
  - approvals/status
  verbs:
  - patch
  - update
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-approvals
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - muster.dev
      apiVersions:
      - '*'
      resources:
      - approvals/status
      operations:
      - UPDATE
      scope: '*'
  matchConditions:
  - name: is-answer
    expression: has(object.status) && (!has(oldObject.status) || object.status != oldObject.status)
  variables:
  - name: user
    expression: request.userInfo.username
  - name: asking
    expression: '[oldObject.spec.principal] + (has(oldObject.spec.actors) ? oldObject.spec.actors : [])'
  - name: account
    expression: 'variables.user.matches(''^system:serviceaccount:[^:]+:[^:]+$'') ? ''/ns/'' + variables.user.split('':'')[2] + ''/sa/'' + variables.user.split('':'')[3] : '''''
  validations:
  - expression: object.status.by == variables.user
    messageExpression: '"status.by is ''" + object.status.by + "'', but it is " + variables.user + " who answers"'
    reason: Forbidden
  - expression: '!variables.asking.exists(id, id == variables.user || id.endsWith(''#'' + variables.user) || (variables.account != '''' && id.startsWith(''spiffe://'') && id.endsWith(variables.account)))'
    messageExpression: variables.user + ' asked for it, somebody else has to answer'
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-approvals
spec:
  policyName: muster-approvals
  validationActions:
  - Deny
---
apiVersion: v1
kind: ResourceQuota
metadata:
  name: muster-critical-pods
  namespace: muster-system
spec:
  hard:
    pods: '1000000'
  scopeSelector:
    matchExpressions:
    - scopeName: PriorityClass
      operator: In
      values:
      - system-node-critical
      - system-cluster-critical
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-dra-driver
  namespace: muster-system
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-imex-channels
  namespace: muster-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-dra-driver
rules:
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceslices
  verbs:
  - list
  - watch
  - create
  - update
  - delete
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaims
  verbs:
  - get
  - list
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaims/status
  verbs:
  - patch
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaims/driver
  resourceNames:
  - gpu.muster.dev
  verbs:
  - associated-node:patch
- apiGroups:
  - ''
  resources:
  - nodes
  - pods
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - namespaces
  verbs:
  - get
- apiGroups:
  - authentication.k8s.io
  resources:
  - tokenreviews
  verbs:
  - create
- apiGroups:
  - authorization.k8s.io
  resources:
  - subjectaccessreviews
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-dra-driver
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-dra-driver
subjects:
- kind: ServiceAccount
  name: muster-dra-driver
  namespace: muster-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-imex-channels
  namespace: muster-system
rules:
- apiGroups:
  - ''
  resources:
  - configmaps
  resourceNames:
  - muster-imex-channels
  verbs:
  - get
  - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-dra-driver
  namespace: default
rules:
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-imex-channels
  namespace: muster-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-imex-channels
subjects:
- kind: ServiceAccount
  namespace: muster-system
  name: muster-dra-driver
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-dra-driver
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-dra-driver
subjects:
- kind: ServiceAccount
  name: muster-dra-driver
  namespace: muster-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-metrics
rules:
- nonResourceURLs:
  - /metrics
  verbs:
  - get
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-dra-driver
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - '*'
      operations:
      - CREATE
      - UPDATE
      - DELETE
      resources:
      - resourceslices
      scope: '*'
  matchConditions:
  - name: is-the-driver
    expression: request.userInfo.username == "system:serviceaccount:muster-system:muster-dra-driver"
  variables:
  - name: node
    expression: '"authentication.kubernetes.io/node-name" in request.userInfo.extra ? request.userInfo.extra["authentication.kubernetes.io/node-name"][0] : ""'
  - name: slice
    expression: 'request.operation == "DELETE" ? oldObject : object'
  validations:
  - expression: variables.node != ""
    message: the token of the driver is bound to no node; it has to be that of a pod
  - expression: has(variables.slice.spec.nodeName) && variables.slice.spec.nodeName == variables.node
    messageExpression: '"the driver of node " + variables.node + " may write slices of that node only"'
  - expression: variables.slice.spec.driver == "gpu.muster.dev"
    message: the driver may write slices of gpu.muster.dev only
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-dra-driver
spec:
  policyName: muster-dra-driver
  validationActions:
  - Deny
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: gpu.muster.dev
spec:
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
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: shared.muster.dev
spec:
  selectors:
  - cel:
      expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "gpu" && device.attributes["gpu.muster.dev"].shareable && !device.attributes["gpu.muster.dev"].migEnabled
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: nvlink.muster.dev
spec:
  selectors:
  - cel:
      expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "gpu" && "nvlinkIsland" in device.attributes["gpu.muster.dev"]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: nic.muster.dev
spec:
  selectors:
  - cel:
      expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "nic"
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: accelerator.muster.dev
spec:
  selectors:
  - cel:
      expression: device.driver == "gpu.muster.dev" && device.attributes["gpu.muster.dev"].type == "accelerator"
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-dra-driver
  namespace: muster-system
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: muster-dra-driver
  policyTypes:
  - Ingress
  ingress:
  - ports:
    - protocol: TCP
      port: metrics
    - protocol: TCP
      port: metrics-tls
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: muster-dra-driver
  namespace: muster-system
  labels:
    app.kubernetes.io/name: muster-dra-driver
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: muster-dra-driver
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-dra-driver
      annotations:
        prometheus.io/port: '9400'
        prometheus.io/scrape: 'true'
    spec:
      serviceAccountName: muster-dra-driver
      hostPID: true
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 30
      nodeSelector:
        muster.dev/gpu: 'true'
      tolerations:
      - operator: Exists
      containers:
      - name: driver
        image: muster-dra-driver:0.8.0
        imagePullPolicy: IfNotPresent
        command:
        - muster-dra-driver
        - run
        args:
        - --pod-uid=$(POD_UID)
        - --http=:9400
        - --metrics-tls-port=9401
        env:
        - name: POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        - name: MUSTER_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: MUSTER_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: MUSTER_ROOT
          value: /host
        - name: MUSTER_CDI
          value: /var/run/cdi
        ports:
        - name: metrics
          containerPort: 9400
        - name: metrics-tls
          containerPort: 9401
        livenessProbe:
          httpGet:
            path: /healthz
            port: metrics
          periodSeconds: 20
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 5
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          privileged: true
          readOnlyRootFilesystem: true
        volumeMounts:
        - name: plugins
          mountPath: /var/lib/kubelet/plugins
          mountPropagation: Bidirectional
        - name: registry
          mountPath: /var/lib/kubelet/plugins_registry
        - name: pod-resources
          mountPath: /var/lib/kubelet/pod-resources
          readOnly: true
        - name: cdi
          mountPath: /var/run/cdi
        - name: host
          mountPath: /host
          readOnly: true
          mountPropagation: HostToContainer
        - name: dev
          mountPath: /host/dev
        - name: tmp
          mountPath: /tmp
      volumes:
      - name: plugins
        hostPath:
          path: /var/lib/kubelet/plugins
          type: DirectoryOrCreate
      - name: registry
        hostPath:
          path: /var/lib/kubelet/plugins_registry
          type: DirectoryOrCreate
      - name: pod-resources
        hostPath:
          path: /var/lib/kubelet/pod-resources
      - name: cdi
        hostPath:
          path: /var/run/cdi
          type: DirectoryOrCreate
      - name: host
        hostPath:
          path: /
      - name: dev
        hostPath:
          path: /dev
      - name: tmp
        emptyDir: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gangplacements.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Namespaced
  names:
    plural: gangplacements
    singular: gangplacement
    kind: GangPlacement
    listKind: GangPlacementList
    shortNames:
    - gp
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Pods
      type: string
      jsonPath: .status.podCount
      description: Placed pods and desired pods
    - name: Level
      type: string
      jsonPath: .spec.plan.level
    - name: Domain
      type: string
      jsonPath: .spec.plan.domain
      description: Tightest domain that holds all pods
    - name: Bandwidth-GB/s
      type: string
      jsonPath: .status.bandwidth
      description: Predicted bandwidth of a collective
    - name: Link-Speeds
      type: string
      jsonPath: .status.links
      description: Whether that prediction rests on assumed links
    - name: Reason
      type: string
      jsonPath: .status.reason
    - name: Starts
      type: string
      jsonPath: .status.starts.median
      description: When it is expected to start
      priority: 1
    - name: Tenant
      type: string
      jsonPath: .spec.tenant
      priority: 1
    - name: Scoring-Policy
      type: string
      jsonPath: .status.policy
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: Shows where one gang of pods is running, or why it is waiting. Only Muster writes these objects. Muster records `spec.plan` before it allocates any claim, so that a new leader can complete
          or roll back an interrupted placement.
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            description: The gang and its placement.
            properties:
              kind:
                type: string
                maxLength: 63
                description: The kind of workload that forms the gang, such as Job or JobSet.
              tenant:
                type: string
                maxLength: 253
                description: The tenant that the gang counts against.
              priority:
                type: integer
                format: int32
                description: The priority of the gang.
              queuedAt:
                type: string
                format: date-time
                description: When the gang entered the queue. This preserves its place if the scheduler restarts.
              heldAt:
                type: string
                format: date-time
                description: When the gang was put on hold. Only the first day of a hold counts as waiting.
              wasEvicted:
                type: boolean
                description: True once Muster has evicted the gang. After that, Muster no longer preempts longer resumable jobs for this gang.
              evictions:
                type: integer
                minimum: 0
                description: How often Muster has evicted the gang. Each eviction doubles the time for which a resumable job runs before it is preempted for a shorter one.
              lostNodes:
                type: array
                items:
                  type: string
                  maxLength: 253
                description: The nodes that failed while the gang was running on them. Until the gang runs again, it goes before the other gangs of its priority.
              expectedSeconds:
                type: number
                minimum: 0
                description: The expected run time from which Muster computes the gang's starvation deadline, the time after which nodes are reserved for the gang.
              runTimeUnknown:
                type: boolean
                description: True if Muster has no estimate of the gang's run time.
              deadlinePercent:
                type: integer
                minimum: 0
                description: The time until the gang's starvation deadline, as a percentage of the usual time. It is set if a sweep (many similar jobs) was waiting when the gang was submitted.
              stopReason:
                type: string
                maxLength: 128
                description: The reason for the eviction that ended the job. It is set while the gang is not allowed to restart.
              exceededLimitSeconds:
                type: number
                minimum: 0
                description: The time limit at which the gang was evicted. It is set while the gang is not allowed to restart.
              pool:
                type: string
                maxLength: 1024
                description: The inference pool of which the gang is a replica.
              roles:
                type: array
                description: The roles of the gang. The pods of one role have the same requests.
                maxItems: 1024
                items:
                  type: object
                  required:
                  - name
                  - count
                  properties:
                    name:
                      type: string
                      maxLength: 253
                      description: The name of the role.
                    count:
                      type: integer
                      minimum: 1
                      description: The number of pods in the role.
                    gpus:
                      type: integer
                      minimum: 0
                      description: The GPUs or partitions that each pod requests.
              plan:
                type: object
                description: The nodes and devices of all pods. It is absent until the gang is placed.
                required:
                - epoch
                - pods
                properties:
                  epoch:
                    type: integer
                    format: int64
                    description: The term of the leader that made the placement.
                  decision:
                    type: integer
                    format: int64
                    description: The sequence number of the decision in that leader's decision log.
                  decisionID:
                    type: string
                    maxLength: 64
                    description: The ID that links the placement to its pods, its trace and the gateway's audit log.
                  because:
                    type: string
                    maxLength: 1024
                    description: The event that led to the placement, such as the gang's submission or the end of another gang.
                  domain:
                    type: string
                    maxLength: 1024
                    description: The smallest topology domain that contains all pods.
                  level:
                    type: string
                    maxLength: 317
                    description: The topology level of that domain.
                  bandwidthMBs:
                    type: integer
                    format: int64
                    description: The predicted bus bandwidth of a collective operation, in MB/s.
                  linksAssumed:
                    type: boolean
                    description: True if the prediction uses the links of a machine model instead of links that a driver reported.
                  policy:
                    type: string
                    maxLength: 63
                    description: The ScoringPolicy that chose the placement.
                  terms:
                    type: array
                    maxItems: 64
                    description: The terms of the placement's score, in the order in which they count. Lower is better.
                    items:
                      type: object
                      required:
                      - name
                      - value
                      properties:
                        name:
                          type: string
                          maxLength: 63
                          description: The name of the term.
                        value:
                          type: integer
                          format: int64
                          description: The value of the term.
                  runnersUp:
                    type: array
                    description: The next best domains.
                    maxItems: 16
                    items:
                      type: string
                      maxLength: 1024
                  pods:
                    type: array
                    maxItems: 4096
                    description: The placed pods, in rank order.
                    items:
                      type: object
                      required:
                      - rank
                      - role
                      - name
                      - uid
                      - node
                      properties:
                        rank:
                          type: integer
                          minimum: 0
                          description: The rank of the pod in the gang.
                        role:
                          type: string
                          maxLength: 253
                          description: The role of the pod.
                        name:
                          type: string
                          maxLength: 253
                          description: The name of the pod.
                        uid:
                          type: string
                          maxLength: 64
                          description: The UID of the pod.
                        node:
                          type: string
                          maxLength: 253
                          description: The node of the pod.
                        claims:
                          type: array
                          description: The ResourceClaims that Muster allocates for the pod.
                          maxItems: 32
                          items:
                            type: object
                            required:
                            - name
                            - uid
                            properties:
                              name:
                                type: string
                                maxLength: 253
                                description: The name of the claim.
                              uid:
                                type: string
                                maxLength: 64
                                description: The UID of the claim.
                              devices:
                                type: array
                                maxItems: 32
                                description: The devices of the claim, in the order in which the container sees them.
                                items:
                                  type: object
                                  required:
                                  - request
                                  - driver
                                  - device
                                  properties:
                                    request:
                                      type: string
                                      maxLength: 127
                                      description: The request in the claim that the device satisfies.
                                    driver:
                                      type: string
                                      maxLength: 63
                                      description: The DRA driver of the device.
                                    pool:
                                      type: string
                                      maxLength: 253
                                      description: The pool of the device. It is omitted if it has the name of the node.
                                    device:
                                      type: string
                                      maxLength: 63
                                      description: The name of the device.
                                    shareID:
                                      type: string
                                      maxLength: 64
                                      description: The ID of the share, if the device is shared.
                                    consumed:
                                      type: object
                                      description: The amount of each of the device's capacities that the share takes.
                                      additionalProperties:
                                        type: integer
                                        format: int64
          status:
            type: object
            description: The state of the gang.
            properties:
              phase:
                type: string
                enum:
                - Waiting
                - Allocating
                - Running
                - Rejected
                description: The current phase of the gang.
              reason:
                type: string
                maxLength: 63
                description: A code that says why the gang is waiting, or what is wrong. If nothing is wrong, the code is the same as the phase. See docs/reference/reasons.md.
              message:
                type: string
                maxLength: 4096
                description: A message that says what is blocking the gang, which domain comes closest to fitting it, and what that domain lacks.
              pods:
                type: integer
                minimum: 0
                description: Pods in `spec.plan`, including a lost pod whose devices are still reserved.
              placedPods:
                type: integer
                minimum: 0
                description: Pods that have a node now, bound or planned, and are not terminating.
              desiredPods:
                type: integer
                minimum: 0
                description: Pods that the gang asks for.
              podCount:
                type: string
                maxLength: 32
                description: '`placedPods` and `desiredPods` as `kubectl get` shows them, such as `5/6`.'
              bandwidth:
                type: string
                maxLength: 32
                description: The predicted bus bandwidth of a collective operation, in GB/s.
              links:
                type: string
                maxLength: 32
                description: '`assumed` if the prediction uses the links of a machine model.'
              policy:
                type: string
                maxLength: 63
                description: The ScoringPolicy that chose the placement.
              changedAt:
                type: string
                format: date-time
                description: When the status was last written.
              starts:
                type: object
                description: The estimated start of a waiting gang. Four out of five gangs start between `earliest` and `latest`.
                properties:
                  earliest:
                    type: string
                    format: date-time
                    description: The early end of the estimate.
                  median:
                    type: string
                    format: date-time
                    description: The median of the estimate.
                  latest:
                    type: string
                    format: date-time
                    description: The late end of the estimate.
              offer:
                type: object
                description: A preemption or a move that would let the gang start now. Muster has not carried it out.
                required:
                - way
                - domain
                - gangs
                properties:
                  way:
                    type: string
                    enum:
                    - preempt
                    - defragment
                    description: Whether other gangs would be preempted or moved.
                  level:
                    type: string
                    maxLength: 317
                    description: The topology level of the domain.
                  domain:
                    type: string
                    maxLength: 1024
                    description: The domain in which the gang would start.
                  gangs:
                    type: array
                    maxItems: 64
                    description: The gangs that would be preempted or moved.
                    items:
                      type: object
                      required:
                      - gang
                      properties:
                        gang:
                          type: string
                          maxLength: 317
                          description: The namespace and name of the gang if it is in this namespace.
                        priority:
                          type: integer
                          format: int32
                          description: Its priority.
                        domain:
                          type: string
                          maxLength: 1024
                          description: The domain in which it runs.
                        movesTo:
                          type: string
                          maxLength: 1024
                          description: The domain to which it would move.
                        keepsPods:
                          type: integer
                          format: int32
                          description: For an elastic gang, the number of pods that would keep running.
              observedDecision:
                type: integer
                format: int64
                description: The `spec.plan.decision` that this status refers to.
              conditions:
                type: array
                maxItems: 16
                description: 'Planned: the placement is recorded. Allocated: all claims have their devices. Released: all pods are ungated.'
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - type
                  - status
                  - reason
                  - lastTransitionTime
                  properties:
                    type:
                      type: string
                      maxLength: 63
                      description: The name of the condition.
                    status:
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      description: Whether the condition holds.
                    reason:
                      type: string
                      minLength: 1
                      maxLength: 63
                      description: A code that says why.
                    message:
                      type: string
                      maxLength: 4096
                      description: The reason in words.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the condition's status last changed.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: queuestops.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Cluster
  names:
    plural: queuestops
    singular: queuestop
    kind: QueueStop
    listKind: QueueStopList
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Tenant
      type: string
      jsonPath: .status.accepted.tenant
    - name: Reason
      type: string
      jsonPath: .status.accepted.reason
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: Prevents new gangs from starting, for one tenant or for the whole cluster, until you delete the QueueStop. Running gangs are not evicted, and waiting gangs keep their positions.
        properties:
          spec:
            description: Which gangs are prevented from starting, and why.
            type: object
            properties:
              tenant:
                type: string
                minLength: 1
                maxLength: 253
                description: Stops the queue for this tenant and its descendants. Set either tenant or cluster.
              cluster:
                description: If true, stops the queue for all tenants.
                type: boolean
              reason:
                description: Shown in the status of the waiting gangs.
                type: string
                maxLength: 200
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
            description: Written by Muster's scheduler.
            properties:
              observedGeneration:
                type: integer
                format: int64
                description: The generation that the conditions refer to.
              acceptedGeneration:
                type: integer
                format: int64
                description: The generation that is in effect.
              accepted:
                type: object
                description: The spec that is in effect. It stays in effect if a later spec is refused.
                x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                description: Accepted says whether the current spec is in effect, and if not, why.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - type
                  - status
                  properties:
                    type:
                      type: string
                      description: The name of the condition.
                    status:
                      type: string
                      description: 'Whether the condition holds: True or False.'
                    reason:
                      type: string
                      description: A code that says why. See docs/reference/reasons.md.
                    message:
                      type: string
                      description: The reason in words.
                    observedGeneration:
                      type: integer
                      format: int64
                      description: The generation that the condition refers to.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the status last changed.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: priorityoverrides.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Cluster
  names:
    plural: priorityoverrides
    singular: priorityoverride
    kind: PriorityOverride
    listKind: PriorityOverrideList
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Namespace
      type: string
      jsonPath: .spec.workload.namespace
    - name: Kind
      type: string
      jsonPath: .spec.workload.kind
    - name: Workload
      type: string
      jsonPath: .spec.workload.name
    - name: Priority
      type: integer
      jsonPath: .status.accepted.priority
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: Changes the priority of a workload. A raised priority acts like a PriorityClass, so the workload can preempt others. If a workload has several overrides, the newest applies. Muster
          deletes an override when the workload is gone.
        properties:
          spec:
            description: Which workload gets which priority.
            type: object
            required:
            - workload
            - priority
            properties:
              workload:
                description: A pod, or an owner of pods that Muster reads, such as a Job, a JobSet or a Deployment.
                type: object
                required:
                - apiVersion
                - kind
                - namespace
                - name
                - uid
                properties:
                  apiVersion:
                    description: Its API version, such as batch/v1.
                    type: string
                    minLength: 1
                    maxLength: 253
                  kind:
                    description: Its kind.
                    type: string
                    minLength: 1
                    maxLength: 253
                  namespace:
                    description: Its namespace.
                    type: string
                    minLength: 1
                    maxLength: 253
                  name:
                    description: Its name.
                    type: string
                    minLength: 1
                    maxLength: 253
                  uid:
                    description: Its UID. A later workload of the same name has a different UID, and is not affected.
                    type: string
                    minLength: 1
                    maxLength: 253
                x-kubernetes-preserve-unknown-fields: true
              priority:
                description: A number like the value of a PriorityClass. A workload with a raised priority goes first in the queue, and can preempt lower-priority workloads or take their place within the
                  quota. A lowered priority only moves the workload back in the queue.
                type: integer
                minimum: -1000000000
                maximum: 1000000000
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
            description: Written by Muster's scheduler.
            properties:
              observedGeneration:
                type: integer
                format: int64
                description: The generation that the conditions refer to.
              acceptedGeneration:
                type: integer
                format: int64
                description: The generation that is in effect.
              accepted:
                type: object
                description: The spec that is in effect. It stays in effect if a later spec is refused.
                x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                description: Accepted says whether the current spec is in effect, and if not, why.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - type
                  - status
                  properties:
                    type:
                      type: string
                      description: The name of the condition.
                    status:
                      type: string
                      description: 'Whether the condition holds: True or False.'
                    reason:
                      type: string
                      description: A code that says why. See docs/reference/reasons.md.
                    message:
                      type: string
                      description: The reason in words.
                    observedGeneration:
                      type: integer
                      format: int64
                      description: The generation that the condition refers to.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the status last changed.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: tenants.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Cluster
  names:
    plural: tenants
    singular: tenant
    kind: Tenant
    listKind: TenantList
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: State
      type: string
      jsonPath: .status.conditions[?(@.type=="Active")].reason
    - name: Parent
      type: string
      jsonPath: .status.accepted.parent
    - name: Nominal
      type: integer
      jsonPath: .status.nominal
    - name: Used
      type: number
      jsonPath: .status.used
    - name: Borrowed
      type: number
      jsonPath: .status.borrowed
    - name: Waiting
      type: integer
      jsonPath: .status.waiting
    - name: Share
      type: number
      jsonPath: .status.share
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: A team or a group of teams, with its GPU quota and its weight for sharing idle GPUs. A change does not stop running pods. If you lower a quota, the GPUs in use above the new quota count
          as borrowed.
        properties:
          spec:
            description: The place of a tenant in the tree, its quotas and its weight.
            type: object
            properties:
              parent:
                description: The name of the parent Tenant. Only tenants without children can run gangs.
                type: string
              weight:
                description: Sibling tenants borrow idle GPUs in proportion to this weight. The default is 1.
                type: number
                minimum: 0.001
                maximum: 1000000
              quotas:
                description: The tenant's quotas, at most one for each GPU model. A tenant without quotas is guaranteed only the GPUs that are guaranteed to its children, and may borrow without limit.
                type: array
                items:
                  description: A quota for one GPU model, or for all together. An amount is a number of GPUs, or a percentage such as 25%.
                  type: object
                  properties:
                    gpuModel:
                      description: The GPU model, as in the node label nvidia.com/gpu.product or the metric muster_gpus. If omitted, all models count together. A tenant whose quotas all name a model cannot
                        use any other model.
                      type: string
                    nominal:
                      x-kubernetes-int-or-string: true
                      description: The GPUs that the tenant is guaranteed, as a number or as a percentage of the cluster such as 25%. A parent's quota includes those of its children.
                    borrowingLimit:
                      x-kubernetes-int-or-string: true
                      description: How many idle GPUs the tenant may borrow beyond its nominal quota. If omitted, there is no limit.
                    lendingLimit:
                      x-kubernetes-int-or-string: true
                      description: How much of the tenant's idle nominal quota others may borrow. The default is all of it.
                  x-kubernetes-preserve-unknown-fields: true
              namespaces:
                description: The namespaces whose pods may select this tenant with the label muster.dev/tenant; "*" means all. A namespace that has the tenant's name, or that has this label itself, does
                  not need to be listed.
                type: array
                items:
                  type: string
                  minLength: 1
              halfLife:
                type: string
                description: How quickly past borrowing stops counting towards the fair share, as a half-life such as 7d. With 0s, past borrowing is ignored. It is inherited from the parent, and the default
                  is 1d.
              gpuWeights:
                description: How much a GPU of each model counts towards the fair share. It is inherited from the parent, and the default is the GPU's memory divided by 80 GB.
                type: object
                additionalProperties:
                  type: number
                  minimum: 0.001
                  maximum: 1000000
              minRuntime:
                type: string
                description: A gang is not preempted until it has run this long, such as 10m. It is inherited from the parent; 0s turns it off.
              softTimeLimit:
                type: string
                description: A gang that has run this long is preempted when another gang is waiting. It is inherited from the parent; 0s turns it off.
              idleTimeLimit:
                type: string
                description: A gang whose GPUs stay idle for this long after the warning is preempted when another gang is waiting, even within the nominal quota. This requires the scheduler's prometheus
                  setting. It is inherited from the parent; 0s turns it off.
              timeLimit:
                type: string
                description: A gang is evicted when it has run this long, such as 7d. It is inherited from the parent; 0s turns it off.
              resumable:
                type: boolean
                description: Whether the tenant's jobs can resume from a checkpoint, unless their annotation muster.dev/resumable says otherwise. It is inherited from the parent, and the default is false.
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
            description: Written by Muster's scheduler.
            properties:
              nominal:
                description: The GPUs that the tenant is guaranteed, with percentages resolved.
                type: integer
              used:
                description: The GPUs that the tenant's gangs hold. A parent's figures include its children.
                type: number
              blocked:
                description: The GPUs that the tenant's pods do not request, but make unusable through their CPU and memory requests. This number is included in status.used. It is counted only with --charge=blocked.
                type: number
              borrowed:
                description: The GPUs that the tenant holds beyond its nominal quota.
                type: number
              waiting:
                description: The number of the tenant's gangs in the queue.
                type: integer
              pastUse:
                description: The moving average of what the tenant has borrowed, in weighted GPUs.
                type: number
              share:
                description: The sum of pastUse and the weighted GPUs that the tenant is borrowing, divided by the tenant's weight. Among sibling tenants, the one with the lowest share borrows first.
                type: number
              gpuModels:
                description: The figures for each GPU model that the tenant uses or has a nominal quota for.
                type: array
                items:
                  description: The use of one GPU model.
                  type: object
                  required:
                  - gpuModel
                  - nominal
                  - used
                  properties:
                    gpuModel:
                      description: The GPU model.
                      type: string
                    nominal:
                      description: The GPUs of this model that the tenant is guaranteed.
                      type: integer
                    used:
                      description: The GPUs of this model that its gangs hold.
                      type: number
                  x-kubernetes-preserve-unknown-fields: true
              observedGeneration:
                type: integer
                format: int64
                description: The generation that the conditions refer to.
              acceptedGeneration:
                type: integer
                format: int64
                description: The generation that is in effect.
              accepted:
                type: object
                description: The spec that is in effect. It stays in effect if a later spec is refused.
                x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                description: Accepted says whether the current spec is in effect, and if not, why.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - type
                  - status
                  properties:
                    type:
                      type: string
                      description: The name of the condition.
                    status:
                      type: string
                      description: 'Whether the condition holds: True or False.'
                    reason:
                      type: string
                      description: A code that says why. See docs/reference/reasons.md.
                    message:
                      type: string
                      description: The reason in words.
                    observedGeneration:
                      type: integer
                      format: int64
                      description: The generation that the condition refers to.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the status last changed.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: scoringpolicies.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Cluster
  names:
    plural: scoringpolicies
    singular: scoringpolicy
    kind: ScoringPolicy
    listKind: ScoringPolicyList
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Preset
      type: string
      jsonPath: .status.accepted.preset
    - name: Cluster
      type: boolean
      jsonPath: .status.accepted.appliesTo.cluster
    - name: Tenants
      type: string
      jsonPath: .status.accepted.appliesTo.tenants
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: How Muster chooses among the nodes and GPUs that fit a gang. It applies to the cluster, to tenants, or to the workloads that name it in the annotation muster.dev/scoring-policy. A change
          does not affect running pods.
        properties:
          spec:
            description: Rules and weights. The cost of a placement is the weighted sum of its scoring terms. Muster chooses the cheapest placement that fits.
            type: object
            properties:
              appliesTo:
                description: Where this policy is the default. A workload's annotation takes precedence, then its tenant, then the cluster.
                type: object
                properties:
                  cluster:
                    description: If true, this policy is the cluster's default instead of --policy. Only one policy may set it.
                    type: boolean
                  tenants:
                    description: The tenants, with their descendants, for which this policy is the default. Only one policy may list a given tenant.
                    type: array
                    items:
                      type: string
                      minLength: 1
                x-kubernetes-preserve-unknown-fields: true
              preset:
                type: string
                enum:
                - default
                - training
                - inference
                - packing
                description: 'Supplies the weights that you omit in spec.pods and spec.gangs. default: the built-in policy muster, a balance of bandwidth and free capacity. training: the fastest links and
                  the fewest racks, even if that breaks up free nodes. inference: the fastest links inside a node for each replica, and if the links are equally fast, nodes in use. packing: nodes in use
                  first, even on slower links, so that whole nodes stay free. Without a preset, the weights are those of default, except that the gang weights pressure and mixed are 0.'
              pods:
                description: How the node of a standalone pod is chosen.
                type: object
                properties:
                  rule:
                    description: opportunity-cost, the default, weighs the capacity that a placement uses up. least-allocated spreads pods and most-allocated packs them, as in kube-scheduler. The others
                      are published rules, for comparison.
                    type: string
                    enum:
                    - opportunity-cost
                    - fgd
                    - best-fit
                    - dot-product
                    - clustering
                    - packing
                    - random
                    - least-allocated
                    - most-allocated
                    - first-fit
                  weights:
                    description: The weights of the rule opportunity-cost, in thousandths. Only their ratios matter.
                    type: object
                    properties:
                      bandwidth:
                        description: 'Prefers fast GPUs with fast links between them. Raise it if pods with several GPUs get slow links. It multiplies the pod''s GPUs, times 3.75, times the fraction of
                          its speed that it loses against the best links and GPUs. Default: 400.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      left:
                        description: 'Prefers the node with the tightest fit. Raise it if free GPUs are scattered over many nodes. It multiplies the GPUs that stay free on the node, divided by 8. Default:
                          100.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      open:
                        description: 'Prefers nodes that are already in use. Raise it if small pods take empty nodes that large pods need. It multiplies 1 if all GPUs of the node are free, and otherwise
                          0. Default: 75.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      value:
                        description: 'Prefers GPUs that are already shared or partitioned. Raise it if shares and MIG partitions break up too many whole GPUs. It multiplies the value that the pod''s GPUs
                          lose for later pods. Default: 5000.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      gpu_left:
                        description: 'Prefers the GPU with the tightest fit for a share. Raise it if many GPUs are left partly used. It multiplies the fraction of the GPU that stays free. Default: 150.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      left_cpu:
                        description: 'Prefers nodes with few free GPUs, for a pod without GPUs. Raise it if CPU-only pods use up the CPUs of nodes with free GPUs. It multiplies the node''s free GPUs, divided
                          by 8. Default: 60.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      fragmentation:
                        description: 'Prefers nodes whose remaining GPUs stay usable for the expected pods. Raise it if free GPUs are too fragmented by shares, or lack the CPUs, for waiting pods to use
                          them. It multiplies the increase in free GPUs that the average pod cannot use, if it requested at most one GPU. It depends on the pod mix. Default: 300.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      stranded:
                        description: 'Prefers nodes that keep enough CPUs for their free GPUs. Raise it if GPUs stay idle because their nodes have run out of CPUs. It multiplies the increase in free GPUs
                          for which the node has too few CPUs left. It depends on the pod mix. Default: 4000.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      pressure:
                        description: 'Prefers machines that the expected pods do not need for their GPU model, size or links. Raise it if small pods take the machines that gangs wait for. It multiplies
                          the pod''s GPUs, times the demand that needs those GPUs. Default: 500.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      scarcity:
                        description: 'Prefers nodes in use, more strongly as empty nodes become scarce. Raise it if pods that need a whole node wait while small pods take the last empty ones. It multiplies
                          the cost of using an empty node, which grows as fewer are left. It depends on the pod mix. Default: 500.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                    x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-preserve-unknown-fields: true
              gangs:
                description: How the nodes of a gang of several pods are chosen, and the GPUs of any pod.
                type: object
                properties:
                  domains:
                    description: opportunity-cost, the default, weighs the capacity that a placement uses up. tas-best-fit and tas-least-free order the domains in the same way as Kueue's topology-aware
                      scheduling. first-fit takes the first nodes that fit.
                    type: string
                    enum:
                    - opportunity-cost
                    - tas-best-fit
                    - tas-least-free
                    - first-fit
                  devices:
                    description: best-subset, the default, takes the GPUs of a node with the fastest links. first-fit takes the first GPUs that fit.
                    type: string
                    enum:
                    - best-subset
                    - first-fit
                  weights:
                    description: The weights of the rule opportunity-cost, in thousandths. Only their ratios matter.
                    type: object
                    properties:
                      bandwidth:
                        description: 'Prefers placements on which the gang runs fast. Raise it if training jobs are limited by communication. It multiplies the gang''s GPUs, times the fraction by which
                          its predicted bandwidth is below the best in the cluster, plus 2.5 times the run time lost to crossed levels and slower GPUs. Default: 400.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      nodes:
                        description: 'Prefers filling nodes that are already in use. Raise it if gangs leave a few free GPUs on many nodes. It multiplies the GPUs that later pods of 1, 2, 4 or 8 GPUs can
                          no longer use. Default: 100.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      domains:
                        description: 'Prefers racks and blocks that are already in use. Raise it if large gangs wait for a whole rack or block. It multiplies the free nodes in each rack and block that later
                          gangs can no longer use. Default: 50.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      span:
                        description: 'Prefers compact placements. Raise it if gangs are spread over more nodes or racks than they need. It multiplies the number of nodes, racks and blocks that the gang
                          touches. Default: 50.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      mixed:
                        description: 'Prefers one GPU model for the whole gang. Raise it if gangs get a mix of fast and slow GPU models. It multiplies the gang''s GPUs, times the fraction by which its slowest
                          GPU model is slower. Default: 0.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                      pressure:
                        description: 'Prefers GPU models that other pods do not depend on. Raise it if gangs that could run anywhere take scarce GPU models. It multiplies the gang''s GPUs, times the demand
                          that needs their model. It depends on the pod mix. Default: 0.'
                        type: integer
                        minimum: 0
                        maximum: 1000000
                    x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-preserve-unknown-fields: true
              expectedPods:
                description: The mix of pods for which capacity should stay usable. muster-sim policy expect derives it from a trace. If omitted, the cluster's policy supplies it, or else Muster learns
                  it from the pods that it sees.
                type: array
                maxItems: 64
                items:
                  description: One kind of pod.
                  type: object
                  required:
                  - count
                  - gpus
                  properties:
                    count:
                      description: How often such pods occur. Only the ratios matter.
                      type: integer
                      minimum: 1
                      maximum: 1000000000
                    gpus:
                      description: The number of GPUs, or of MIG partitions, that the pod requests.
                      type: integer
                      minimum: 0
                      maximum: 16
                    gpuMilli:
                      description: For a pod that shares one GPU, its fraction in thousandths.
                      type: integer
                      minimum: 1
                      maximum: 1000
                    mig:
                      description: The MIG profile, such as 1g.10gb.
                      type: string
                      maxLength: 253
                    cpuMilli:
                      description: The pod's CPU request, in thousandths of a core.
                      type: integer
                      minimum: 0
                      maximum: 10000000
                    gpuModels:
                      description: The pod runs only on these GPU models, named in full, such as H100-SXM5-80GB.
                      type: array
                      items:
                        type: string
                  x-kubernetes-preserve-unknown-fields: true
              runTime:
                description: How a placement changes a job's run time. Omitted settings are taken from the cluster's policy.
                type: object
                properties:
                  crossingPercent:
                    description: The percentage by which a gang runs longer if it spans several domains of a topology level. Each key is a level or its node label. The default is 30 for nvlink-domain, and
                      0 for other levels.
                    type: object
                    additionalProperties:
                      type: number
                      minimum: 0
                      maximum: 10000
                  gpuSpeeds:
                    description: How fast jobs run on each GPU model. You can use any unit, as long as it is the same for all models. The defaults come from data sheets.
                    type: object
                    additionalProperties:
                      type: number
                      minimum: 0.001
                      maximum: 1000000000.0
                x-kubernetes-preserve-unknown-fields: true
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
            description: Written by Muster's scheduler.
            properties:
              observedGeneration:
                type: integer
                format: int64
                description: The generation that the conditions refer to.
              acceptedGeneration:
                type: integer
                format: int64
                description: The generation that is in effect.
              accepted:
                type: object
                description: The spec that is in effect. It stays in effect if a later spec is refused.
                x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                description: Accepted says whether the current spec is in effect, and if not, why.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - type
                  - status
                  properties:
                    type:
                      type: string
                      description: The name of the condition.
                    status:
                      type: string
                      description: 'Whether the condition holds: True or False.'
                    reason:
                      type: string
                      description: A code that says why. See docs/reference/reasons.md.
                    message:
                      type: string
                      description: The reason in words.
                    observedGeneration:
                      type: integer
                      format: int64
                      description: The generation that the condition refers to.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the status last changed.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: reservations.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Cluster
  names:
    plural: reservations
    singular: reservation
    kind: Reservation
    listKind: ReservationList
    categories:
    - muster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Start
      type: string
      jsonPath: .status.start
    - name: End
      type: string
      jsonPath: .status.end
    - name: Tenant
      type: string
      jsonPath: .status.tenant
    - name: Nodes
      type: integer
      jsonPath: .status.nodeCount
    - name: GPUs
      type: integer
      jsonPath: .status.gpus
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: Reserves nodes for a period, for maintenance or for one tenant. Until the period starts, other gangs may use the nodes if they are expected to finish in time. Gangs that are still running
          when it starts are evicted.
        properties:
          spec:
            description: Which nodes are reserved, when, and for whom.
            type: object
            required:
            - start
            properties:
              start:
                description: When the reservation starts, such as 2027-01-05T08:00:00Z, or 2027-01-05 08:00 together with timeZone.
                type: string
              end:
                type: string
                description: When the reservation ends, in the same format as start. Set either end or duration.
              duration:
                type: string
                description: How long the reservation lasts, such as 90m, 8h or 5d.
              timeZone:
                type: string
                description: The time zone of times that have no offset, such as Europe/Berlin.
              tenant:
                type: string
                minLength: 1
                maxLength: 253
                description: Only gangs of this tenant and its descendants may use the nodes. Set either tenant or maintenance.
              maintenance:
                description: If true, no gang may use the nodes.
                type: boolean
              domains:
                description: Names of nodes, racks or blocks. A reserved node must be in one of them.
                type: array
                items:
                  type: string
                  minLength: 1
                  maxLength: 253
              nodeSelector:
                description: Labels that a reserved node must have.
                type: object
                additionalProperties:
                  type: string
              gpuModel:
                type: string
                minLength: 1
                maxLength: 253
                description: Only GPUs of this model count, such as H100.
              gpus:
                type: integer
                minimum: 1
                maximum: 10000000
                description: The number of GPUs to reserve; Muster chooses whole nodes. If omitted, all matching nodes are reserved.
              requiredLevel:
                type: string
                minLength: 1
                maxLength: 253
                description: 'Together with gpus: all reserved nodes must be in one domain of this topology level.'
              drainBefore:
                description: How long before the reservation starts Muster stops placing gangs with an unknown run time on the nodes. The default is 4h.
                type: string
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
            description: Written by Muster's scheduler.
            properties:
              phase:
                description: Refused, Scheduled, Active, Blocked (by gangs that Muster is not allowed to evict) or Ended.
                type: string
              start:
                description: The start, in UTC.
                type: string
              end:
                description: The end, in UTC.
                type: string
              tenant:
                description: The tenant that may use the nodes. It is absent for maintenance.
                type: string
              nodes:
                description: The reserved nodes.
                type: array
                items:
                  type: string
              nodeCount:
                description: The number of reserved nodes.
                type: integer
              gpus:
                description: The GPUs of those reserved nodes that are in the cluster now.
                type: integer
              blockedBy:
                description: The gangs on the reserved nodes that Muster is not allowed to evict, and why.
                type: array
                items:
                  type: string
              observedGeneration:
                type: integer
                format: int64
                description: The generation that the conditions refer to.
              acceptedGeneration:
                type: integer
                format: int64
                description: The generation that is in effect.
              accepted:
                type: object
                description: The spec that is in effect. It stays in effect if a later spec is refused.
                x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                description: Accepted says whether the current spec is in effect, and if not, why.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - type
                  - status
                  properties:
                    type:
                      type: string
                      description: The name of the condition.
                    status:
                      type: string
                      description: 'Whether the condition holds: True or False.'
                    reason:
                      type: string
                      description: A code that says why. See docs/reference/reasons.md.
                    message:
                      type: string
                      description: The reason in words.
                    observedGeneration:
                      type: integer
                      format: int64
                      description: The generation that the condition refers to.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the status last changed.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-scheduler
  namespace: muster-system
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-run-times
  namespace: muster-system
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-accepted-documents
  namespace: muster-system
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-usage
  namespace: muster-system
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler
rules:
- apiGroups:
  - ''
  resources:
  - nodes
  - namespaces
  verbs:
  - list
  - watch
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceslices
  - deviceclasses
  - resourceclaimtemplates
  - devicetaintrules
  verbs:
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - configmaps
  resourceNames:
  - cluster-autoscaler-status
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - persistentvolumeclaims
  - persistentvolumes
  verbs:
  - list
  - watch
- apiGroups:
  - storage.k8s.io
  resources:
  - storageclasses
  - csinodes
  - csidrivers
  - csistoragecapacities
  - volumeattachments
  verbs:
  - list
  - watch
- apiGroups:
  - topology.node.k8s.io
  resources:
  - noderesourcetopologies
  verbs:
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - limitranges
  verbs:
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - resourcequotas
  verbs:
  - list
  - watch
- apiGroups:
  - node.k8s.io
  resources:
  - runtimeclasses
  verbs:
  - list
  - watch
- apiGroups:
  - jobset.x-k8s.io
  resources:
  - jobsets
  verbs:
  - list
  - watch
- apiGroups:
  - leaderworkerset.x-k8s.io
  resources:
  - leaderworkersets
  verbs:
  - list
  - watch
- apiGroups:
  - apps
  resources:
  - controllerrevisions
  verbs:
  - list
  - watch
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.k8s.io
  resources:
  - podgroups
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.k8s.io
  resources:
  - compositepodgroups
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.x-k8s.io
  resources:
  - podgroups
  verbs:
  - list
  - watch
- apiGroups:
  - kubeflow.org
  resources:
  - mpijobs
  verbs:
  - list
  - watch
- apiGroups:
  - kubeflow.org
  resources:
  - pytorchjobs
  verbs:
  - list
  - watch
- apiGroups:
  - kubeflow.org
  resources:
  - tfjobs
  verbs:
  - list
  - watch
- apiGroups:
  - kubeflow.org
  resources:
  - jaxjobs
  verbs:
  - list
  - watch
- apiGroups:
  - kubeflow.org
  resources:
  - xgboostjobs
  verbs:
  - list
  - watch
- apiGroups:
  - kubeflow.org
  resources:
  - paddlejobs
  verbs:
  - list
  - watch
- apiGroups:
  - ray.io
  resources:
  - rayclusters
  verbs:
  - list
  - watch
- apiGroups:
  - scheduler.grove.io
  resources:
  - podgangs
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.volcano.sh
  resources:
  - podgroups
  verbs:
  - list
  - watch
- apiGroups:
  - topology.volcano.sh
  resources:
  - hypernodes
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.volcano.sh
  resources:
  - queues
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.run.ai
  resources:
  - podgroups
  verbs:
  - list
  - watch
- apiGroups:
  - kai.scheduler
  resources:
  - topologies
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.sigs.k8s.io
  resources:
  - podgroups
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.koordinator.sh
  resources:
  - clusternetworktopologies
  verbs:
  - list
  - watch
- apiGroups:
  - ray.io
  resources:
  - rayjobs
  verbs:
  - list
  - watch
- apiGroups:
  - jobset.x-k8s.io
  resources:
  - jobsets/status
  verbs:
  - get
  - patch
- apiGroups:
  - batch
  resources:
  - jobs/status
  verbs:
  - get
  - patch
- apiGroups:
  - kubeflow.org
  resources:
  - mpijobs/status
  - pytorchjobs/status
  - tfjobs/status
  - jaxjobs/status
  - xgboostjobs/status
  - paddlejobs/status
  verbs:
  - get
  - patch
- apiGroups:
  - apps
  resources:
  - deployments
  - statefulsets
  verbs:
  - list
  - watch
- apiGroups:
  - extensions.agents.x-k8s.io
  resources:
  - sandboxwarmpools
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.k8s.io
  resources:
  - priorityclasses
  verbs:
  - list
  - watch
- apiGroups:
  - inference.networking.k8s.io
  resources:
  - inferencepools
  verbs:
  - list
  - watch
- apiGroups:
  - kueue.x-k8s.io
  resources:
  - workloads
  - admissionchecks
  - clusterqueues
  - resourceflavors
  - topologies
  verbs:
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - get
  - list
  - watch
  - update
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - pods/status
  verbs:
  - patch
- apiGroups:
  - admissionregistration.k8s.io
  resources:
  - mutatingwebhookconfigurations
  resourceNames:
  - muster-scheduler
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods/eviction
  verbs:
  - create
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - list
  - watch
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaims
  verbs:
  - get
  - list
  - watch
  - update
  - patch
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaims/status
  - resourceclaims/binding
  verbs:
  - update
- apiGroups:
  - muster.dev
  resources:
  - gangplacements
  verbs:
  - get
  - list
  - create
  - update
  - delete
- apiGroups:
  - muster.dev
  resources:
  - gangplacements/status
  verbs:
  - patch
- apiGroups:
  - muster.dev
  resources:
  - queuestops
  - priorityoverrides
  - tenants
  - scoringpolicies
  - reservations
  verbs:
  - list
  - watch
- apiGroups:
  - muster.dev
  resources:
  - queuestops/status
  - priorityoverrides/status
  - tenants/status
  - scoringpolicies/status
  - reservations/status
  verbs:
  - update
- apiGroups:
  - muster.dev
  resources:
  - priorityoverrides
  verbs:
  - delete
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-placements-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: 'true'
rules:
- apiGroups:
  - muster.dev
  resources:
  - gangplacements
  verbs:
  - get
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-queue-admin
rules:
- apiGroups:
  - muster.dev
  resources:
  - queuestops
  - priorityoverrides
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - muster.dev
  resources:
  - tenants
  - gangplacements
  verbs:
  - get
  - list
- apiGroups:
  - ''
  resources:
  - namespaces
  - pods
  verbs:
  - get
  - list
- apiGroups:
  - apps
  resources:
  - deployments
  - replicasets
  - statefulsets
  verbs:
  - get
- apiGroups:
  - jobset.x-k8s.io
  resources:
  - jobsets
  verbs:
  - get
- apiGroups:
  - leaderworkerset.x-k8s.io
  resources:
  - leaderworkersets
  verbs:
  - get
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - get
- apiGroups:
  - scheduling.k8s.io
  resources:
  - podgroups
  - compositepodgroups
  verbs:
  - get
- apiGroups:
  - scheduling.x-k8s.io
  resources:
  - podgroups
  verbs:
  - get
- apiGroups:
  - kubeflow.org
  resources:
  - mpijobs
  - pytorchjobs
  - tfjobs
  - jaxjobs
  - xgboostjobs
  - paddlejobs
  verbs:
  - get
- apiGroups:
  - ray.io
  resources:
  - rayclusters
  - rayjobs
  verbs:
  - get
- apiGroups:
  - scheduler.grove.io
  resources:
  - podgangs
  verbs:
  - get
- apiGroups:
  - scheduling.volcano.sh
  resources:
  - podgroups
  verbs:
  - get
- apiGroups:
  - scheduling.run.ai
  resources:
  - podgroups
  verbs:
  - get
- apiGroups:
  - scheduling.sigs.k8s.io
  resources:
  - podgroups
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - services/proxy
  resourceNames:
  - https:muster-scheduler:webhook
  verbs:
  - get
  - create
- apiGroups:
  - ''
  resources:
  - serviceaccounts/token
  resourceNames:
  - muster-reader
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler
subjects:
- kind: ServiceAccount
  name: muster-scheduler
  namespace: muster-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-scheduler
  namespace: muster-system
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - muster-scheduler
  verbs:
  - get
  - update
- apiGroups:
  - ''
  resources:
  - configmaps
  resourceNames:
  - muster-run-times
  - muster-accepted-documents
  - muster-usage
  verbs:
  - get
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-scheduler
  namespace: muster-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-scheduler
subjects:
- kind: ServiceAccount
  name: muster-scheduler
  namespace: muster-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-suspension
rules:
- apiGroups:
  - jobset.x-k8s.io
  resources:
  - jobsets
  verbs:
  - get
  - list
  - patch
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - get
  - list
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-suspension
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler-suspension
subjects:
- kind: ServiceAccount
  name: muster-scheduler
  namespace: muster-system
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-suspension
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - batch
      - jobset.x-k8s.io
      apiVersions:
      - '*'
      resources:
      - jobs
      - jobsets
      operations:
      - UPDATE
      scope: '*'
  matchConditions:
  - name: is-the-scheduler
    expression: request.userInfo.username == "system:serviceaccount:muster-system:muster-scheduler"
  variables:
  - name: wasAnnotated
    expression: oldObject.metadata.?annotations['muster.dev/suspended-for'].hasValue()
  - name: isAnnotated
    expression: object.metadata.?annotations['muster.dev/suspended-for'].hasValue()
  - name: isDelayed
    expression: object.metadata.?annotations['muster.dev/replacement-delayed'].hasValue() || oldObject.metadata.?annotations['muster.dev/replacement-delayed'].hasValue()
  validations:
  - expression: '[dyn(object.spec), dyn(oldObject.spec)].all(spec, spec.all(field, field == ''suspend'' || (field == ''podReplacementPolicy'' && variables.isDelayed) || dyn(object.spec)[?field] == dyn(oldObject.spec)[?field]))'
    message: Muster may change no field of a job's spec but suspend, and podReplacementPolicy during an eviction
  - expression: variables.wasAnnotated || !oldObject.spec.?suspend.orValue(false) || (object.spec.?suspend.orValue(false) && !variables.isAnnotated)
    message: Muster may resume only the jobs that it has suspended
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-suspension
spec:
  policyName: muster-suspension
  validationActions:
  - Deny
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-extended-resources
rules:
- nonResourceURLs:
  - /metrics
  verbs:
  - get
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaimtemplates
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-extended-resources
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler-extended-resources
subjects:
- kind: ServiceAccount
  name: muster-scheduler
  namespace: muster-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-reader
  namespace: muster-system
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-reader
rules:
- nonResourceURLs:
  - /explain/*
  - /metrics
  verbs:
  - get
  - post
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-readers
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
- kind: ServiceAccount
  name: muster-scheduler
  namespace: muster-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-reader
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-reader
subjects:
- kind: ServiceAccount
  name: muster-reader
  namespace: muster-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-scheduler
  namespace: muster-system
  labels:
    app.kubernetes.io/name: muster-scheduler
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: muster-scheduler
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-scheduler
      annotations:
        prometheus.io/port: '9444'
        prometheus.io/scheme: https
        prometheus.io/scrape: 'true'
    spec:
      serviceAccountName: muster-scheduler
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
        operator: Exists
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: muster-scheduler
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 50
            preference:
              matchExpressions:
              - key: muster.dev/gpu
                operator: DoesNotExist
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: scheduler
        image: muster-scheduler:0.8.0
        imagePullPolicy: IfNotPresent
        command:
        - muster-scheduler
        - run
        args:
        - --namespace=$(NAMESPACE)
        - --identity=$(POD_NAME)
        - --port=9443
        - --webhook-port=9444
        - --tls-certificate=/etc/muster/tls/tls.crt
        - --tls-key=/etc/muster/tls/tls.key
        - --client-ca=/etc/muster/tls/ca.crt
        - --audit-folder=/var/lib/muster/decisions
        - --audit-mib=6144
        - --extender-weight=13
        env:
        - name: NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: MUSTER_PROTECT
          value: explain
        ports:
        - name: extender
          containerPort: 9443
        - name: webhook
          containerPort: 9444
        livenessProbe:
          httpGet:
            path: /healthz
            port: webhook
            scheme: HTTPS
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet:
            path: /readyz
            port: webhook
            scheme: HTTPS
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 250m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: tls
          mountPath: /etc/muster/tls
          readOnly: true
        - name: decisions
          mountPath: /var/lib/muster/decisions
      volumes:
      - name: tls
        secret:
          secretName: muster-scheduler-tls
          defaultMode: 288
      - name: decisions
        emptyDir:
          sizeLimit: 8Gi
---
apiVersion: v1
kind: Service
metadata:
  name: muster-scheduler
  namespace: muster-system
  labels:
    app.kubernetes.io/name: muster-scheduler
spec:
  selector:
    app.kubernetes.io/name: muster-scheduler
  ports:
  - name: webhook
    port: 443
    targetPort: webhook
  - name: extender
    port: 9443
    targetPort: extender
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster-scheduler
  namespace: muster-system
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: muster-scheduler
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-scheduler
  namespace: muster-system
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: muster-scheduler
  policyTypes:
  - Ingress
  - Egress
  ingress:
  - ports:
    - protocol: TCP
      port: extender
    - protocol: TCP
      port: webhook
  egress:
  - ports:
    - protocol: TCP
      port: 443
    - protocol: TCP
      port: 6443
    - protocol: TCP
      port: 8443
    - protocol: TCP
      port: 16443
    - protocol: TCP
      port: 4318
    - protocol: TCP
      port: 9090
  - ports:
    - protocol: UDP
      port: 53
    - protocol: TCP
      port: 53
    - protocol: UDP
      port: 5353
    - protocol: TCP
      port: 5353
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: muster-scheduler
  annotations:
    admissions.enforcer/disabled: 'true'
    cert-manager.io/inject-ca-from: muster-system/muster-scheduler
webhooks:
- name: placement.muster.dev
  clientConfig:
    service:
      namespace: muster-system
      name: muster-scheduler
      path: /mutate-pods
      port: 443
  admissionReviewVersions:
  - v1
  sideEffects: None
  failurePolicy: Ignore
  timeoutSeconds: 2
  reinvocationPolicy: IfNeeded
  matchPolicy: Equivalent
  rules:
  - apiGroups:
    - ''
    apiVersions:
    - v1
    resources:
    - pods
    operations:
    - CREATE
    scope: Namespaced
  - apiGroups:
    - muster.dev
    apiVersions:
    - '*'
    resources:
    - gangplacements
    operations:
    - CREATE
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: muster.dev/managed
      operator: In
      values:
      - 'true'
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - muster-system
  matchConditions:
  - name: is-pod-or-dry-run
    expression: request.resource.resource == 'pods' || (has(request.dryRun) && request.dryRun)
  - name: is-not-static
    expression: '!has(object.metadata.annotations) || !(''kubernetes.io/config.mirror'' in object.metadata.annotations)'
  - name: needs-the-webhook
    expression: request.resource.resource != 'pods' || object.spec.?schedulerName.orValue('') != 'muster' || object.metadata.?annotations.orValue({}).exists(key, key.matches('^muster[.]dev/planned-')) ||
      'serving.kserve.io/inferenceservice' in object.metadata.?labels.orValue({}) || [object.spec.containers, object.spec.?initContainers.orValue([])].exists(several, several.exists(container, container.?resources.?limits.orValue({}).exists(name,
      name in ["muster.dev/gpu"] || name.startsWith('deviceclass.resource.kubernetes.io/'))))
- name: scoring.muster.dev
  clientConfig:
    service:
      namespace: muster-system
      name: muster-scheduler
      path: /mark-pods
      port: 443
  admissionReviewVersions:
  - v1
  sideEffects: None
  failurePolicy: Ignore
  timeoutSeconds: 2
  matchPolicy: Equivalent
  rules:
  - apiGroups:
    - ''
    apiVersions:
    - v1
    resources:
    - pods
    operations:
    - CREATE
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: muster.dev/managed
      operator: NotIn
      values:
      - 'true'
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - muster-system
  matchConditions:
  - name: has-claims
    expression: has(object.spec.resourceClaims) && size(object.spec.resourceClaims) > 0
  - name: is-not-bound-by-muster
    expression: object.spec.?schedulerName.orValue('') != 'muster'
- name: owners.muster.dev
  clientConfig:
    service:
      namespace: muster-system
      name: muster-scheduler
      path: /review-owners
      port: 443
  admissionReviewVersions:
  - v1
  sideEffects: None
  failurePolicy: Ignore
  timeoutSeconds: 2
  matchPolicy: Equivalent
  rules:
  - apiGroups:
    - batch
    apiVersions:
    - v1
    resources:
    - jobs
    - cronjobs
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
  - apiGroups:
    - apps
    apiVersions:
    - v1
    resources:
    - deployments
    - statefulsets
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
  - apiGroups:
    - jobset.x-k8s.io
    - leaderworkerset.x-k8s.io
    - kubeflow.org
    - ray.io
    apiVersions:
    - '*'
    resources:
    - jobsets
    - leaderworkersets
    - mpijobs
    - pytorchjobs
    - tfjobs
    - jaxjobs
    - xgboostjobs
    - paddlejobs
    - rayclusters
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: muster.dev/managed
      operator: In
      values:
      - 'true'
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - muster-system
  matchConditions:
  - name: is-of-a-user
    expression: request.operation == 'CREATE' || !request.userInfo.username.startsWith('system:')
- name: documents.muster.dev
  clientConfig:
    service:
      namespace: muster-system
      name: muster-scheduler
      path: /review-documents
      port: 443
  admissionReviewVersions:
  - v1
  sideEffects: None
  failurePolicy: Ignore
  timeoutSeconds: 5
  matchPolicy: Equivalent
  rules:
  - apiGroups:
    - muster.dev
    apiVersions:
    - v1alpha1
    resources:
    - queuestops
    - priorityoverrides
    - tenants
    - scoringpolicies
    - reservations
    operations:
    - CREATE
    - UPDATE
    scope: Cluster
  matchConditions:
  - name: changes-the-spec
    expression: request.operation == 'CREATE' || !has(object.spec) || !has(oldObject.spec) || object.spec != oldObject.spec
- name: queue.muster.dev
  clientConfig:
    service:
      namespace: muster-system
      name: muster-scheduler
      path: /review-bypasses
      port: 443
  admissionReviewVersions:
  - v1
  sideEffects: None
  failurePolicy: Ignore
  timeoutSeconds: 2
  matchPolicy: Equivalent
  rules:
  - apiGroups:
    - ''
    apiVersions:
    - v1
    resources:
    - pods
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: muster.dev/managed
      operator: In
      values:
      - 'true'
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - muster-system
  matchConditions:
  - name: bypasses-the-queue
    expression: '!request.userInfo.groups.exists(group, group in [''system:nodes'', ''system:serviceaccounts:muster-system'']) && (request.operation == ''CREATE'' ? (object.spec.?nodeName.orValue('''')
      != '''' || object.spec.?schedulerName.orValue('''') in [''yunikorn'', ''volcano'', ''kai-scheduler'', ''runai-scheduler'']) && [object.spec.containers, object.spec.?initContainers.orValue([])].exists(several,
      several.exists(container, container.?resources.?limits.orValue({}).exists(name, string(container.resources.limits[name]) != ''0'' && name.matches(''^(nvidia[.]com/gpu|amd[.]com/gpu|gpu[.]intel[.]com/i915|gpu[.]intel[.]com/xe|habana[.]ai/gaudi|aws[.]amazon[.]com/neuron|aws[.]amazon[.]com/neurondevice|google[.]com/tpu|nvidia[.]com/(mig-.+|gpu[.]shared)|amd[.]com/[a-z]px_nps[0-9]|aws[.]amazon[.]com/neuroncore)$''))))
      : oldObject.spec.?schedulingGates.orValue([]).exists(gate, gate.name == ''muster.dev/placement'') && !object.spec.?schedulingGates.orValue([]).exists(gate, gate.name == ''muster.dev/placement'') ||
      [''muster.dev/planned-rank'', ''muster.dev/planned-node'', ''muster.dev/planned-group''].exists(key, object.metadata.?annotations[?key] != oldObject.metadata.?annotations[?key])) && !authorizer.group(''muster.dev'').resource(''gangplacements'').check(''create'').allowed()
      && !authorizer.group(''muster.dev'').resource(''gangplacements'').namespace(request.namespace).check(''bypass'').allowed()'
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata:
  name: muster-owned
spec:
  deviceSelector:
    driver: gpu.muster.dev
  taint:
    key: muster.dev/owned
    effect: NoSchedule
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: muster-admin-access
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector:
      matchLabels:
        resource.kubernetes.io/admin-access: 'true'
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - resourceclaims
      scope: '*'
  matchConditions:
  - name: is-generated
    expression: object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'Pod')
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: 'object.spec.devices.requests.transformList(index, r, r.?exactly.?adminAccess.orValue(false) && !r.exactly.?tolerations.orValue([]).exists(t, t.?key.orValue('''') == ''muster.dev/owned''),
        has(r.exactly.tolerations) ? JSONPatch{op: ''add'', path: ''/spec/devices/requests/'' + string(index) + ''/exactly/tolerations/-'', value: {''key'': ''muster.dev/owned'', ''operator'': ''Exists''}}
        : JSONPatch{op: ''add'', path: ''/spec/devices/requests/'' + string(index) + ''/exactly/tolerations'', value: [{''key'': ''muster.dev/owned'', ''operator'': ''Exists''}]})'
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: muster-admin-access
spec:
  policyName: muster-admin-access
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-owned
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - v1
      operations:
      - UPDATE
      resources:
      - resourceclaims/status
      scope: '*'
  matchConditions:
  - name: allocates
    expression: object.?status.?allocation.hasValue() && !oldObject.?status.?allocation.hasValue() && !authorizer.group('muster.dev').resource('gangplacements').check('create').allowed()
  variables:
  - name: owned
    expression: '["gpu.muster.dev"]'
  - name: taken
    expression: 'object.status.allocation.devices.?results.orValue([]).filter(d, (d.driver in variables.owned || d.driver + ''/'' + d.pool in variables.owned) && !object.spec.devices.requests.exists(r,
      (has(r.exactly) ? (r.name == d.request ? [dyn(r.exactly)] : []) : r.firstAvailable.map(s, r.name + ''/'' + s.name == d.request, dyn(s))) .exists(way, way.?tolerations.orValue([]).exists(t, t.?key.orValue('''')
      in ['''', ''muster.dev/owned''] && t.?effect.orValue('''') in ['''', ''NoSchedule''] && t.?value.orValue('''') == ''''))))'
  validations:
  - expression: size(variables.taken) == 0
    reason: Forbidden
    messageExpression: '''device '' + variables.taken[0].pool + ''/'' + variables.taken[0].device + '' has the taint muster.dev/owned, so only Muster allocates it; set schedulerName: default-scheduler,
      or keep the pod off this node'''
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-owned
spec:
  policyName: muster-owned
  validationActions:
  - Deny
