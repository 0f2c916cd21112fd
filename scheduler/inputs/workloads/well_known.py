"""Kinds, labels and annotations of Kubernetes, autoscalers and Kueue that apply to the gangs of any operator."""

# Kind names for `gang_specs.Objects.get`. The pods of any owner may reference a PodGroup.
POD_GROUP = "PodGroup"
COMPOSITE_POD_GROUP = "CompositePodGroup"
PRIORITY_CLASS = "PriorityClass"
WORKLOAD = "Workload"
"""Kueue's Workload kind."""

# The indices that Jobs and StatefulSets give their pods.
COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"
ORDINAL = "apps.kubernetes.io/pod-index"

# Owner kinds whose pods run until they are deleted.
SERVICES = ("ReplicaSet", "StatefulSet", "Sandbox")
REPLACING = ("ReplicaSet", "StatefulSet")
"""Owner kinds that replace a pod regardless of its exit code."""

ONE_ATTEMPT = ("Workflow", "TaskRun", "SparkApplication")
"""Owner kinds of Argo, Tekton and Spark that by default fail with their pod. Muster can't read their retry settings."""

TEMPLATE_HASH = "pod-template-hash"
"""The label on a Deployment's pods whose value is the suffix of their ReplicaSet's name."""

DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
"""Of its ready pods, a ReplicaSet that scales down deletes those with the lowest value first."""

# agent-sandbox.
SANDBOX, SANDBOX_GROUP = "Sandbox", "agents.x-k8s.io"
SANDBOX_POOL = "agents.x-k8s.io/warm-pool-sandbox"
"""The label on warm-pool sandbox pods. It is removed when the sandbox is claimed."""

# Cluster Autoscaler and Karpenter; annotations of pods.
KARPENTER = "karpenter"
CLUSTER_AUTOSCALER = "cluster-autoscaler"
"""The names in `--node-autoscaler`."""

SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
KARPENTER_POOL = "karpenter.sh/nodepool"
"""The label of the nodes that Karpenter has added."""

# Kueue.
KUEUE_POD_GROUP = "KueuePodGroup"
"""The gang kind of a Kueue plain pod group."""
KUEUE_GROUP = "kueue.x-k8s.io/pod-group-name"
KUEUE_TOTAL = "kueue.x-k8s.io/pod-group-total-count"
KUEUE_FAST = "kueue.x-k8s.io/pod-group-fast-admission"
KUEUE_INDEX = "kueue.x-k8s.io/pod-group-pod-index"
KUEUE_INDEX_LABEL = "kueue.x-k8s.io/pod-group-pod-index-label"
KUEUE_COMPONENT = "kueue.x-k8s.io/component-workload-index"
"""The Workload annotation with the index of its LeaderWorkerSet replica."""
KUEUE_OWNER_KIND = "kueue.x-k8s.io/job-owner-gvk"
KUEUE_OWNER_NAME = "kueue.x-k8s.io/job-owner-name"
KUEUE_ELASTIC = "kueue.x-k8s.io/elastic-job"
"""The annotation on Workloads that can scale up while running."""
KUEUE_MIN_PARALLELISM = "kueue.x-k8s.io/job-min-parallelism"
KUEUE_ORIGIN = "kueue.x-k8s.io/multikueue-origin"
"""Label of Workloads that another cluster has copied to this one."""
KUEUE_WORKLOAD = "kueue.x-k8s.io/workload"
KUEUE_ADMISSION_GATE = "kueue.x-k8s.io/admission"
KUEUE_ELASTIC_GATE = KUEUE_ELASTIC
KUEUE_TOPOLOGY_GATE = "kueue.x-k8s.io/topology"
KUEUE_POD_SET = "kueue.x-k8s.io/podset"
KUEUE_REQUIRED = "kueue.x-k8s.io/podset-required-topology"
KUEUE_PREFERRED = "kueue.x-k8s.io/podset-preferred-topology"
KUEUE_UNCONSTRAINED = "kueue.x-k8s.io/podset-unconstrained-topology"
KUEUE_SLICE_LEVEL = "kueue.x-k8s.io/podset-slice-required-topology"
KUEUE_SLICE_SIZE = "kueue.x-k8s.io/podset-slice-size"
KUEUE_SLICE_LAYERS = "kueue.x-k8s.io/podset-slice-required-topology-constraints"
KUEUE_SET_GROUP = "kueue.x-k8s.io/podset-group-name"
