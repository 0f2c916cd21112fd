apiVersion: v1
kind: Namespace
metadata:
  name: muster-system
  labels:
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
        description: One action of one principal that a person has to agree to. The gateway's program writes it, and whoever answers writes its status, once.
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
                description: Who asks
              actors:
                type: array
                maxItems: 16
                description: Who acts for the principal, the present one first
                items:
                  type: string
                  maxLength: 2048
              tenant:
                type: string
                maxLength: 253
              rule:
                type: string
                maxLength: 253
                description: Rule of the GatewayPolicy that asks for an approval
              wants:
                type: string
                maxLength: 1024
                description: The action in a line
              asked:
                type: string
                format: date-time
              validSeconds:
                type: number
                minimum: 0
                description: For how long the answer holds
              uses:
                type: integer
                minimum: 1
                description: How often the action may be done
              request:
                type: object
                description: 'The request: method, host, path, pool, model, tool, action and arguments'
                maxProperties: 16
                additionalProperties:
                  type: string
                  maxLength: 65536
          status:
            type: object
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
              by:
                type: string
                minLength: 1
                maxLength: 2048
                description: Name of the user who answered
              at:
                type: string
                format: date-time
              reason:
                type: string
                maxLength: 1024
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
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods
  - namespaces
  verbs:
  - get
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
        image: muster-dra-driver:0.1.0
        imagePullPolicy: IfNotPresent
        command:
        - muster-dra-driver
        - run
        args:
        - --node-name=$(NODE_NAME)
        - --pod-uid=$(POD_UID)
        - --root=/host
        - --cdi=/var/run/cdi
        - --http=:9400
        env:
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        ports:
        - name: metrics
          containerPort: 9400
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
      type: integer
      jsonPath: .status.pods
      description: Pods that have devices
    - name: Level
      type: string
      jsonPath: .spec.plan.level
    - name: Domain
      type: string
      jsonPath: .spec.plan.domain
      description: Tightest domain that holds all pods
    - name: GB/s
      type: string
      jsonPath: .status.bandwidth
      description: Predicted bandwidth of a collective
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
        description: Where one gang of pods runs, or why it waits. Written by Muster only; `spec.plan` is on record before any claim is allocated, so that a scheduler that starts anew can finish or undo
          what another one began.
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
            properties:
              kind:
                type: string
                maxLength: 63
                description: What the gang was recognised from
              tenant:
                type: string
                maxLength: 253
              priority:
                type: integer
                format: int32
              queuedAt:
                type: string
                format: date-time
                description: Its place among gangs of its priority
              expectedSeconds:
                type: number
                minimum: 0
                description: The run time by which it is due
              pool:
                type: string
                maxLength: 1024
                description: Inference pool of which the gang is a replica
              roles:
                type: array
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
                    count:
                      type: integer
                      minimum: 1
              plan:
                type: object
                required:
                - epoch
                - pods
                properties:
                  epoch:
                    type: integer
                    format: int64
                    description: Term of the leader that made the plan
                  decision:
                    type: integer
                    format: int64
                  decisionID:
                    type: string
                    maxLength: 64
                  because:
                    type: string
                    maxLength: 1024
                    description: The event that made room or asked
                  domain:
                    type: string
                    maxLength: 1024
                  level:
                    type: string
                    maxLength: 317
                  bandwidthMBs:
                    type: integer
                    format: int64
                    description: Predicted bus bandwidth in MB/s
                  terms:
                    type: array
                    maxItems: 64
                    description: Score terms in the order in which they count; lower is better
                    items:
                      type: object
                      required:
                      - name
                      - value
                      properties:
                        name:
                          type: string
                          maxLength: 63
                        value:
                          type: integer
                          format: int64
                  runnersUp:
                    type: array
                    maxItems: 16
                    items:
                      type: string
                      maxLength: 1024
                  pods:
                    type: array
                    maxItems: 4096
                    description: In rank order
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
                        role:
                          type: string
                          maxLength: 253
                        name:
                          type: string
                          maxLength: 253
                        uid:
                          type: string
                          maxLength: 64
                        node:
                          type: string
                          maxLength: 253
                        claims:
                          type: array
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
                              uid:
                                type: string
                                maxLength: 64
                              devices:
                                type: array
                                maxItems: 32
                                description: In the order in which the container sees them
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
                                    driver:
                                      type: string
                                      maxLength: 63
                                    pool:
                                      type: string
                                      maxLength: 253
                                      description: The node where it is left out
                                    device:
                                      type: string
                                      maxLength: 63
                                    shareID:
                                      type: string
                                      maxLength: 64
                                    consumed:
                                      type: object
                                      additionalProperties:
                                        type: integer
                                        format: int64
          status:
            type: object
            properties:
              phase:
                type: string
                enum:
                - Waiting
                - Allocating
                - Running
                - Rejected
              reason:
                type: string
                maxLength: 63
              message:
                type: string
                maxLength: 4096
                description: What blocks the gang, the nearest domain and what it lacks
              pods:
                type: integer
                minimum: 0
              bandwidth:
                type: string
                maxLength: 32
              changedAt:
                type: string
                format: date-time
              starts:
                type: object
                description: When the gang is expected to start, while it waits; four starts of five are between earliest and latest
                properties:
                  earliest:
                    type: string
                    format: date-time
                  median:
                    type: string
                    format: date-time
                  latest:
                    type: string
                    format: date-time
              offer:
                type: object
                description: What would let the gang start now; nothing of it is done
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
                  level:
                    type: string
                    maxLength: 317
                    description: Level of the domain
                  domain:
                    type: string
                    maxLength: 1024
                    description: Where it would start
                  gangs:
                    type: array
                    maxItems: 64
                    description: Who would be evicted, or moved
                    items:
                      type: object
                      required:
                      - gang
                      properties:
                        gang:
                          type: string
                          maxLength: 317
                          description: Namespace and name
                        priority:
                          type: integer
                          format: int32
                        domain:
                          type: string
                          maxLength: 1024
                          description: Where it runs
                        movesTo:
                          type: string
                          maxLength: 1024
                        keepsPods:
                          type: integer
                          format: int32
                          description: An elastic gang would run on with so many
              observedDecision:
                type: integer
                format: int64
                description: The plan that the status is about
              conditions:
                type: array
                maxItems: 16
                description: 'Planned: a plan is on record. Allocated: all claims have their devices. Released: all pods were released'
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
                    status:
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                    reason:
                      type: string
                      minLength: 1
                      maxLength: 63
                    message:
                      type: string
                      maxLength: 4096
                    lastTransitionTime:
                      type: string
                      format: date-time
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
  - batch
  resources:
  - jobs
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
  - statefulsets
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
  - scheduling.k8s.io
  resources:
  - podgroups
  - compositepodgroups
  verbs:
  - list
  - watch
- apiGroups:
  - scheduling.x-k8s.io
  - scheduling.sigs.k8s.io
  - scheduling.volcano.sh
  - scheduling.run.ai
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
  - scheduling.koordinator.sh
  resources:
  - clusternetworktopologies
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
  name: muster-scheduler-extended-resources
rules:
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
        image: muster-scheduler:0.1.0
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
  - name: has-claims
    expression: 'true'
  - name: has-no-node
    expression: 'true'
  - name: is-not-static
    expression: '!has(object.metadata.annotations) || !(''kubernetes.io/config.mirror'' in object.metadata.annotations)'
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
  - name: has-no-node
    expression: '!has(object.spec.nodeName) || object.spec.nodeName == '''''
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
    apiVersions:
    - '*'
    resources:
    - jobsets
    - leaderworkersets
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
