{{- if include "muster.hasSchedulerRecords" . }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gangplacements.muster.dev
  {{- include "muster.kept" . | nindent 2 }}
spec:
  group: muster.dev
  scope: Namespaced
  names:
    plural: gangplacements
    singular: gangplacement
    kind: GangPlacement
    listKind: GangPlacementList
    shortNames: [gp]
    categories: [muster]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: Pods, type: string, jsonPath: .status.podCount, description: Placed pods and desired pods}
        - {name: Level, type: string, jsonPath: .spec.plan.level}
        - {name: Domain, type: string, jsonPath: .spec.plan.domain, description: Tightest domain that holds all pods}
        - {name: Bandwidth-GB/s, type: string, jsonPath: .status.bandwidth, description: Predicted bandwidth of a collective}
        - {name: Link-Speeds, type: string, jsonPath: .status.links, description: Whether that prediction rests on assumed links}
        - {name: Reason, type: string, jsonPath: .status.reason}
        - {name: Starts, type: string, jsonPath: .status.starts.median, description: When it is expected to start, priority: 1}
        - {name: Tenant, type: string, jsonPath: .spec.tenant, priority: 1}
        - {name: Scoring-Policy, type: string, jsonPath: .status.policy, priority: 1}
        - {name: Message, type: string, jsonPath: .status.message, priority: 1}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          type: object
          description: >-
            Shows where one gang of pods is running, or why it is waiting. Only Muster writes these objects. Muster
            records `spec.plan` before it allocates any claim, so that a new leader can complete or roll back an
            interrupted placement.
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              description: The gang and its placement.
              properties:
                kind:
                  type: string
                  maxLength: 63
                  description: The kind of workload that forms the gang, such as Job or JobSet.
                tenant: {type: string, maxLength: 253, description: The tenant that the gang counts against.}
                priority: {type: integer, format: int32, description: The priority of the gang.}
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
                  description: >-
                    True once Muster has evicted the gang. After that, Muster no longer preempts longer resumable jobs
                    for this gang.
                evictions:
                  type: integer
                  minimum: 0
                  description: >-
                    How often Muster has evicted the gang. Each eviction doubles the time for which a resumable job
                    runs before it is preempted for a shorter one.
                lostNodes:
                  type: array
                  items: {type: string, maxLength: 253}
                  description: >-
                    The nodes that failed while the gang was running on them. Until the gang runs again, it goes before
                    the other gangs of its priority.
                expectedSeconds:
                  type: number
                  minimum: 0
                  description: >-
                    The expected run time from which Muster computes the gang's starvation deadline, the time after
                    which nodes are reserved for the gang.
                runTimeUnknown:
                  type: boolean
                  description: True if Muster has no estimate of the gang's run time.
                deadlinePercent:
                  type: integer
                  minimum: 0
                  description: >-
                    The time until the gang's starvation deadline, as a percentage of the usual time. It is set if a
                    sweep (many similar jobs) was waiting when the gang was submitted.
                stopReason:
                  type: string
                  maxLength: 128
                  description: >-
                    The reason for the eviction that ended the job. It is set while the gang is not allowed to restart.
                exceededLimitSeconds:
                  type: number
                  minimum: 0
                  description: >-
                    The time limit at which the gang was evicted. It is set while the gang is not allowed to restart.
                pool: {type: string, maxLength: 1024, description: The inference pool of which the gang is a replica.}
                roles:
                  type: array
                  description: The roles of the gang. The pods of one role have the same requests.
                  maxItems: 1024
                  items:
                    type: object
                    required: [name, count]
                    properties:
                      name: {type: string, maxLength: 253, description: The name of the role.}
                      count: {type: integer, minimum: 1, description: The number of pods in the role.}
                      gpus: {type: integer, minimum: 0, description: The GPUs or partitions that each pod requests.}
                plan:
                  type: object
                  description: The nodes and devices of all pods. It is absent until the gang is placed.
                  required: [epoch, pods]
                  properties:
                    epoch: {type: integer, format: int64, description: The term of the leader that made the placement.}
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
                      description: >-
                        The event that led to the placement, such as the gang's submission or the end of another gang.
                    domain:
                      type: string
                      maxLength: 1024
                      description: The smallest topology domain that contains all pods.
                    level: {type: string, maxLength: 317, description: The topology level of that domain.}
                    bandwidthMBs:
                      type: integer
                      format: int64
                      description: The predicted bus bandwidth of a collective operation, in MB/s.
                    linksAssumed:
                      type: boolean
                      description: >-
                        True if the prediction uses the links of a machine model instead of links that a driver
                        reported.
                    policy: {type: string, maxLength: 63, description: The ScoringPolicy that chose the placement.}
                    terms:
                      type: array
                      maxItems: 64
                      description: >-
                        The terms of the placement's score, in the order in which they count. Lower is better.
                      items:
                        type: object
                        required: [name, value]
                        properties:
                          name: {type: string, maxLength: 63, description: The name of the term.}
                          value: {type: integer, format: int64, description: The value of the term.}
                    runnersUp:
                      type: array
                      description: The next best domains.
                      maxItems: 16
                      items: {type: string, maxLength: 1024}
                    pods:
                      type: array
                      maxItems: 4096
                      description: The placed pods, in rank order.
                      items:
                        type: object
                        required: [rank, role, name, uid, node]
                        properties:
                          rank: {type: integer, minimum: 0, description: The rank of the pod in the gang.}
                          role: {type: string, maxLength: 253, description: The role of the pod.}
                          name: {type: string, maxLength: 253, description: The name of the pod.}
                          uid: {type: string, maxLength: 64, description: The UID of the pod.}
                          node: {type: string, maxLength: 253, description: The node of the pod.}
                          claims:
                            type: array
                            description: The ResourceClaims that Muster allocates for the pod.
                            maxItems: 32
                            items:
                              type: object
                              required: [name, uid]
                              properties:
                                name: {type: string, maxLength: 253, description: The name of the claim.}
                                uid: {type: string, maxLength: 64, description: The UID of the claim.}
                                devices:
                                  type: array
                                  maxItems: 32
                                  description: The devices of the claim, in the order in which the container sees them.
                                  items:
                                    type: object
                                    required: [request, driver, device]
                                    properties:
                                      request:
                                        type: string
                                        maxLength: 127
                                        description: The request in the claim that the device satisfies.
                                      driver: {type: string, maxLength: 63, description: The DRA driver of the device.}
                                      pool:
                                        type: string
                                        maxLength: 253
                                        description: >-
                                          The pool of the device. It is omitted if it has the name of the node.
                                      device: {type: string, maxLength: 63, description: The name of the device.}
                                      shareID:
                                        type: string
                                        maxLength: 64
                                        description: The ID of the share, if the device is shared.
                                      consumed:
                                        type: object
                                        description: The amount of each of the device's capacities that the share takes.
                                        additionalProperties: {type: integer, format: int64}
                                      consumedNanos:
                                        type: object
                                        description: The billionths that the share takes in addition, if an amount is not a whole number.
                                        additionalProperties: {type: integer, format: int64}
            status:
              type: object
              description: The state of the gang.
              properties:
                phase:
                  type: string
                  enum: [Waiting, Allocating, Running, Rejected]
                  description: The current phase of the gang.
                reason:
                  type: string
                  maxLength: 63
                  description: >-
                    A code that says why the gang is waiting, or what is wrong. If nothing is wrong, the code is the
                    same as the phase. See docs/reference/reasons.md.
                message:
                  type: string
                  maxLength: 4096
                  description: >-
                    A message that says what is blocking the gang, which domain comes closest to fitting it, and what
                    that domain lacks.
                pods: {type: integer, minimum: 0, description: 'Pods in `spec.plan`, including a lost pod whose devices are still reserved.'}
                placedPods: {type: integer, minimum: 0, description: 'Pods that have a node now, bound or planned, and are not terminating.'}
                desiredPods: {type: integer, minimum: 0, description: Pods that the gang asks for.}
                podCount: {type: string, maxLength: 32, description: '`placedPods` and `desiredPods` as `kubectl get` shows them, such as `5/6`.'}
                bandwidth:
                  type: string
                  maxLength: 32
                  description: The predicted bus bandwidth of a collective operation, in GB/s.
                links:
                  type: string
                  maxLength: 32
                  description: >-
                    `assumed` if the prediction uses the links of a machine model.
                policy: {type: string, maxLength: 63, description: The ScoringPolicy that chose the placement.}
                changedAt: {type: string, format: date-time, description: When the status was last written.}
                starts:
                  type: object
                  description: >-
                    The estimated start of a waiting gang. Four out of five gangs start between `earliest` and `latest`.
                  properties:
                    earliest: {type: string, format: date-time, description: The early end of the estimate.}
                    median: {type: string, format: date-time, description: The median of the estimate.}
                    latest: {type: string, format: date-time, description: The late end of the estimate.}
                offer:
                  type: object
                  description: A preemption or a move that would let the gang start now. Muster has not carried it out.
                  required: [way, domain, gangs]
                  properties:
                    way:
                      type: string
                      enum: [preempt, defragment]
                      description: Whether other gangs would be preempted or moved.
                    level: {type: string, maxLength: 317, description: The topology level of the domain.}
                    domain: {type: string, maxLength: 1024, description: The domain in which the gang would start.}
                    gangs:
                      type: array
                      maxItems: 64
                      description: The gangs that would be preempted or moved.
                      items:
                        type: object
                        required: [gang]
                        properties:
                          gang: {type: string, maxLength: 317, description: The namespace and name of the gang if it is in this namespace.}
                          priority: {type: integer, format: int32, description: Its priority.}
                          domain: {type: string, maxLength: 1024, description: The domain in which it runs.}
                          movesTo: {type: string, maxLength: 1024, description: The domain to which it would move.}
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
                  description: >-
                    Planned: the placement is recorded. Allocated: all claims have their devices. Released: all pods are
                    ungated.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, lastTransitionTime]
                    properties:
                      type: {type: string, maxLength: 63, description: The name of the condition.}
                      status:
                        type: string
                        enum: ['True', 'False', Unknown]
                        description: Whether the condition holds.
                      reason: {type: string, minLength: 1, maxLength: 63, description: A code that says why.}
                      message: {type: string, maxLength: 4096, description: The reason in words.}
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition's status last changed.
{{- end }}
