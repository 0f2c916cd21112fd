"""The labels, annotations and kinds by which other projects mark their pods; each block names its project."""

from scheduler.model import names

# Kinds of owner objects, as `objects` is asked for them.
JOBSET = "JobSet"
JOB = "Job"
LWS = "LeaderWorkerSet"
POD_GROUP = "PodGroup"
COMPOSITE_POD_GROUP = "CompositePodGroup"
SIGS_POD_GROUP = "SigsPodGroup"
VOLCANO_POD_GROUP = "VolcanoPodGroup"
KAI_POD_GROUP = "KaiPodGroup"
KOORDINATOR_POD_GROUP = "KoordinatorPodGroup"
"""The coscheduling PodGroup under its early name, which Koordinator has kept."""
MARKED_GROUP = "Group"
"""Only a kind of gangs: pods that name their group in the way of another scheduler, and linked groups."""
WORKLOAD = "Workload"
"""Of Kueue."""
GRANTED = "Granted"
"""By the UID of an elastic job: for how many ``pods`` it has quota in Kueue."""
REVISIONS = "Revisions"
"""By the name of a LeaderWorkerSet: its ControllerRevisions, as ``items``."""
NAMESPACE = "Namespace"
SINGLE_POD = "SinglePod"
"""By the name of a pod group of Kueue: one of its pods that is placed alone."""
SHARED_GROUP = "SharedGroup"
"""By the `group_rules.key_of` of a group whose pods are of several gangs: these pods, in a list for each gang."""
NAMED_GROUP = "NamedGroup"
"""By the name of a group of another scheduler: all ``pods`` that name it, of whichever gang they are."""
WATCHED = "Watched"
"""By a kind of objects: something if the cluster serves that kind, and Muster may watch it."""
TENANT = "Tenant"
"""By the name of a tenant: something if the quotas name it."""
TIERS = "Tiers"
"""Without a name: the distinct ``tiers`` of Volcano's HyperNodes, each a number and a name.

The names that are no level of the fleet are also in ``unknown``. ``layers`` has Koordinator's layers, the finest first,
each with its level or "".
"""
KAI_TOPOLOGY = "KaiTopology"
"""By the name of a Topology of KAI: its node labels by their aliases, the widest first."""
PRIORITY_CLASS = "PriorityClass"

# JobSet; labels of its Jobs and their pods.
JOBSET_NAME = names.JOBSET_NAME
JOBSET_UID = "jobset.sigs.k8s.io/jobset-uid"
JOBSET_ROLE = "jobset.sigs.k8s.io/replicatedjob-name"
JOBSET_JOB = "jobset.sigs.k8s.io/job-index"
JOBSET_JOB_KEY = "jobset.sigs.k8s.io/job-key"
JOBSET_ATTEMPT = "jobset.sigs.k8s.io/restart-attempt"
JOBSET_JOB_ATTEMPT = "jobset.sigs.k8s.io/job-restart-attempt"
JOBSET_EXCLUSIVE = "alpha.jobset.sigs.k8s.io/exclusive-topology"
JOBSET_NODE_SELECTOR = "alpha.jobset.sigs.k8s.io/node-selector"

# batch/v1.
COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"

# apps/v1 StatefulSet.
ORDINAL = "apps.kubernetes.io/pod-index"

# LeaderWorkerSet; labels of pods, and annotations where the docstring says so.
LWS_NAME = "leaderworkerset.sigs.k8s.io/name"
LWS_GROUP = "leaderworkerset.sigs.k8s.io/group-index"
LWS_WORKER = "leaderworkerset.sigs.k8s.io/worker-index"
LWS_REVISION = "leaderworkerset.sigs.k8s.io/template-revision-hash"
LWS_GROUP_KEY = "leaderworkerset.sigs.k8s.io/group-key"
LWS_SUBGROUP = "leaderworkerset.sigs.k8s.io/subgroup-key"
LWS_SIZE = "leaderworkerset.sigs.k8s.io/size"
"""Annotation of pods."""
LWS_EXCLUSIVE = "leaderworkerset.sigs.k8s.io/exclusive-topology"
"""Annotation of the set; its webhook copies it to pods."""
LWS_SUBGROUP_EXCLUSIVE = "leaderworkerset.sigs.k8s.io/subgroup-exclusive-topology"

# KubeRay; labels of pods.
RAY_OWNER = "ray.io/originated-from-crd"
RAY_NODE = "ray.io/node-type"
RAY_GROUP = "ray.io/group"
RAY_SUBMITTER = "submittergroup"
"""KubeRay's task group of YuniKorn for the pod that submits a RayJob; Kueue calls its pod set otherwise."""

# Owners of pods that run until somebody removes them.
SERVICES = ("ReplicaSet", "StatefulSet", "Sandbox")
REPLACING = ("ReplicaSet", "StatefulSet")
"""Those that replace a pod whatever its exit code is."""

TEMPLATE_HASH = "pod-template-hash"
"""Label of the pods of a Deployment; its value ends the name of their ReplicaSet."""

# agent-sandbox.
SANDBOX, SANDBOX_GROUP = "Sandbox", "agents.x-k8s.io"
SANDBOX_POOL = "agents.x-k8s.io/warm-pool-sandbox"
"""Label of pods; it goes when somebody claims the sandbox."""

# Cluster Autoscaler and Karpenter; annotations of pods.
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"

# scheduling.x-k8s.io (coscheduling of scheduler-plugins); label of pods.
SIGS_GROUP = names.SIGS_GROUP

# Other batch schedulers.
LINKED_GROUPS = "gang.scheduling.koordinator.sh/groups"
"""Annotation of pods, and of PodGroups of scheduling.x-k8s.io: a JSON list of the groups that start together."""
MATCH_POLICIES = "gang.scheduling.koordinator.sh/match-policy", "pod-group.scheduling.sigs.k8s.io/match-policy"
"""Annotations of Koordinator's PodGroups; the first that has a value counts."""
ONCE_SATISFIED = "once-satisfied"
"""The value with which only the first pods have to start together."""
MINIMUMS = (
    "pod-group.scheduling.sigs.k8s.io/min-available",
    "pod-group.scheduling.x-k8s.io/min-available",
    "gang.scheduling.koordinator.sh/min-available",
    "armadaproject.io/gangCardinality",
)
"""Labels and annotations of pods: how many a group of `names.COUNTED_GROUPS` needs."""
SPARK_APPLICATION = "spark-app-selector"
"""Label that a driver of Spark shares with its executors."""
APPLICATIONS = ("yunikorn.apache.org/app-id", "applicationId", SPARK_APPLICATION)
"""By the first of these that a pod has, YuniKorn knows whose task groups start together."""
OWN_APPLICATION = "-uniqueautogen"
"""With this at the end of that name, each pod is an application of its own."""
SPARK_ROLE = "spark-role"
UNREAD_GROUPS = (*names.VOLCANO_GROUPS, names.KAI_GROUP)
"""Annotations by which pods name a PodGroup of Volcano, kube-batch or KAI. They say nothing more of it."""
POD_GROUP_KEYS = {
    **dict.fromkeys(names.VOLCANO_GROUPS, VOLCANO_POD_GROUP),
    names.KAI_GROUP: KAI_POD_GROUP,
    "pod-group.scheduling.sigs.k8s.io": KOORDINATOR_POD_GROUP,
}
"""The kind of object that a mark names if the pod carries no minimum."""
GATHER = "gang.scheduling.koordinator.sh/network-topology-spec"
"""Annotation of PodGroups, or of pods without one: JSON with the layers of the network in which a gang has to stay."""
VOLCANO_TASK = "volcano.sh/task-spec"
"""Annotation or label of pods."""
VOLCANO_PREEMPTABLE = names.VOLCANO_PREEMPTABLE
KAI_PREEMPTIBILITY, KAI_PROTECTED = names.KAI_PREEMPTIBILITY, "non-preemptible"
"""Annotation or label of pods, their owners and PodGroups, and the value that forbids their eviction."""
KAI_DELAY = "preemptionDelay", names.KAI_DELAY
"""Field of a PodGroup, and annotation: for how long nobody is evicted for a gang, so that a new node can come first."""
KAI_STALENESS = "stalenessGracePeriod", names.KAI_STALENESS
"""The same for how long a gang that has lost pods stays; a negative time means for good."""
KAI_QUEUE = names.KAI_QUEUE
QUEUES = (KAI_QUEUE, names.VOLCANO_QUEUE)
"""Labels or annotations by which a pod or its owner names the queue of the PodGroup that KAI or Volcano would make for it."""
YUNIKORN_SHORT_QUEUE = "queue"
"""The older label for `names.YUNIKORN_QUEUE`. It has no prefix, so it counts only on pods that name an application."""
KOORDINATOR_QUOTA = "quota.scheduling.koordinator.sh/name"
"""Label by which a pod names its ElasticQuota."""
KOORDINATOR_PREEMPTIBLE = "quota.scheduling.koordinator.sh/preemptible"
"""Label of pods; only the value "false" forbids their eviction."""
KOORDINATOR_PROTECTED = "scheduling.koordinator.sh/disable-preemptible"
"""Label of pods; the value "true" forbids their eviction, and says nothing of quotas."""
YUNIKORN_PREEMPTION = "yunikorn.apache.org/allow-preemption"
"""Annotation of pods; with the value "false" they are evicted only if no others suffice."""
KAI_PRIORITY = "priorityClassName"
"""Label by which they name the class of that PodGroup."""
BATCH_TOPOLOGIES = (
    "kai.scheduler/topology-required-placement",
    "kai.scheduler/topology-preferred-placement",
    "kai.scheduler/segment-topology-required-placement",
    "kai.scheduler/segment-topology-preferred-placement",
    "volcano.sh/network-topology-mode",
    "volcano.sh/network-topology-highest-tier",
)
"""Annotations by which they give it a topology."""
KAI_SUBGROUP = "kai.scheduler/subgroup-name"
"""Label of pods."""
OTHER_GANGS = (*UNREAD_GROUPS, names.TASK_GROUP, *names.COUNTED_GROUPS)
"""All annotations and labels by which pods name a gang for another batch scheduler."""

# Kubeflow's training operator and MPI operator; labels of pods. The MPI operator writes only the role.
REPLICA_TYPE = "training.kubeflow.org/replica-type"
JOB_ROLE = "training.kubeflow.org/job-role"

# Kueue.
KUEUE_GROUP = "kueue.x-k8s.io/pod-group-name"
KUEUE_TOTAL = "kueue.x-k8s.io/pod-group-total-count"
KUEUE_FAST = "kueue.x-k8s.io/pod-group-fast-admission"
KUEUE_INDEX = "kueue.x-k8s.io/pod-group-pod-index"
KUEUE_INDEX_LABEL = "kueue.x-k8s.io/pod-group-pod-index-label"
KUEUE_COMPONENT = "kueue.x-k8s.io/component-workload-index"
"""Annotation of Workloads: the replica of a LeaderWorkerSet."""
KUEUE_OWNER_KIND = "kueue.x-k8s.io/job-owner-gvk"
KUEUE_OWNER_NAME = "kueue.x-k8s.io/job-owner-name"
KUEUE_ELASTIC = "kueue.x-k8s.io/elastic-job"
"""Annotation of Workloads whose pods may become more while they run."""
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

VOLCANO_JOB_API = "batch.volcano.sh/v1alpha1"
"""Of Volcano's own Job. Its controller sums the pods up in ``minResources``."""
