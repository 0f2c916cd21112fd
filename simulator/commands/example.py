"""``muster-sim example``: prints an example document of a given kind, for the user to edit."""

import click

FLEET = """\
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: lab}
spec:
  levels: [row, rack]
  machines:
    workstation: {gpus: 2, model: RTX-6000, cpuMilli: 32000, memoryMiB: 131072}
  domains:
    - name: east
      level: row
      domains:
        - name: rack
          level: rack
          count: 2
          nodes: [{machine: hgx-h100, count: 2}]
    - name: west
      level: row
      nodes:
        - {machine: workstation, name: desk, labels: {owner: ada}}
        - {machine: dgx-a100, name: cut, migGpus: [0, 7]}
"""

WORKLOAD = """\
apiVersion: muster.dev/v1alpha1
kind: Workload
metadata: {name: small}
spec:
  jobs: 60
  fleetGpus: 42
  offeredLoad: 1.2
  classes:
    - {name: training, weight: 2, gpus: 16, required: rack, communicationMilli: 300}
    - {name: notebook, weight: 3, gpuMilli: 250, duration: {medianS: 1800}}
    - {name: inference, weight: 1, mig: 1g.10gb, priority: 10}
  tenants: [{name: research, weight: 3}, {name: product}]
"""

QUOTAS = """\
apiVersion: muster.dev/v1alpha1
kind: Quotas
spec:
  tenants:
    - {name: research, nominal: 24, borrow: 16}
    - {name: product, nominal: 16}
"""

FAULTS = """\
apiVersion: muster.dev/v1alpha1
kind: Faults
spec:
  gpuMtbfS: 9000000     # mean time between failures of one GPU; 0 for never
  nodeMtbfS: 40000000
  repairS: 3600         # mean time to repair
  checkpointS: 600      # run time between checkpoints; 0 if a job starts from its beginning
  restartS: 60
  saveS: 60             # from a notice of eviction until the job reports its checkpoint
  maintenance:
    - {domain: west, startS: 50000, noticeS: 3600, durationS: 7200}
"""

POLICY = """\
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata: {name: mine}
spec:
  pods:
    rule: opportunity-cost
    weights: {bandwidth: 800}
  gangs:
    domains: opportunity-cost
    devices: best-subset
    weights: {bandwidth: 800, nodes: 50}
"""

JOBS = """\
name,submit_s,duration_s,gpus,pods,tenant,required_level
train,0,3600,8,2,research,rack
notebook,10,600,1,1,product,
"""

COLUMNS = """\
apiVersion: muster.dev/v1alpha1
kind: Columns
spec: {name: Job name, submit: Submitted, duration: Duration (h), gpus: Cards, tenant: Team}
"""

PLAN = """\
apiVersion: muster.dev/v1alpha1
kind: Plan
spec:
  trace: own.csv
  fleet: fleet.yaml
  cases:
    - {name: 4 more HGX, add: {hgx-h100: 4}}
    - {name: 40 % more jobs, load: 1.4}
    - {name: quotas, quota: quotas.yaml}
    - {name: a day without west, outages: [{domain: west, start: 0s, duration: 1d}]}
  goal: wait p90 < 30min
  grow: hgx-h100
"""

KUEUE = """\
apiVersion: kueue.x-k8s.io/v1beta2
kind: ResourceFlavor
metadata: {name: h100}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: research}
spec:
  cohortName: all
  namespaceSelector: {}
  resourceGroups:
    - coveredResources: [nvidia.com/gpu]
      flavors: [{name: h100, resources: [{name: nvidia.com/gpu, nominalQuota: 16}]}]
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: product}
spec:
  cohortName: all
  namespaceSelector: {}
  preemption: {reclaimWithinCohort: Any}
  resourceGroups:
    - coveredResources: [nvidia.com/gpu]
      flavors: [{name: h100, resources: [{name: nvidia.com/gpu, nominalQuota: 16}]}]
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: Workload
metadata: {name: pretrain}
spec:
  queueName: research
  podSets:
    - name: main
      count: 3
      template: {spec: {containers: [{name: main, resources: {requests: {nvidia.com/gpu: 8}}}]}}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: Workload
metadata: {name: serve}
spec:
  queueName: product
  priority: 10
  podSets:
    - name: main
      count: 1
      template: {spec: {containers: [{name: main, resources: {requests: {nvidia.com/gpu: 8}}}]}}
"""

DOCUMENTS = {
    "fleet": FLEET,
    "workload": WORKLOAD,
    "quotas": QUOTAS,
    "faults": FAULTS,
    "policy": POLICY,
    "plan": PLAN,
    "kueue": KUEUE,
    "columns": COLUMNS,
    "jobs": JOBS,
}
"""Text by kind."""


@click.command()
@click.argument("kind", type=click.Choice(list(DOCUMENTS), case_sensitive=False))
def command(kind: str) -> None:
    """Print a working example document.

    KIND is fleet, workload, quotas, faults, policy, plan, kueue, columns or jobs.

    \b
    muster-sim example fleet > fleet.yaml
    """
    click.echo(DOCUMENTS[kind], nl=False)
