"""Import paths and names that earlier releases had: programs that use them go on working, with a DeprecationWarning.

A module that moved is found under its old path and is the same module object. A name that changed is found in its
module, and a method in its class.
"""

import functools
import importlib
import importlib.abc
import importlib.machinery
import importlib.util
import inspect
import sys
import warnings
from collections.abc import Callable, Sequence
from types import CodeType, ModuleType
from typing import Any

MODULES = {
    "dra_driver.calls": "dra_driver.kubelet.call_log",
    "dra_driver.cdi": "dra_driver.containers.cdi_files",
    "dra_driver.checkpoint": "dra_driver.claims.checkpoints",
    "dra_driver.claim": "dra_driver.claims.allocated_claims",
    "dra_driver.claims_api": "dra_driver.claim_lifecycle.claims_api",
    "dra_driver.container": "dra_driver.containers.contents",
    "dra_driver.edits": "dra_driver.claims.container_edits",
    "dra_driver.examination": "dra_driver.doctor_checks",
    "dra_driver.healthstream": "dra_driver.kubelet.health_stream",
    "dra_driver.host_files": "dra_driver.containers.host_files",
    "dra_driver.instance": "dra_driver.kubelet.instances",
    "dra_driver.inventory": "dra_driver.devices.inventories",
    "dra_driver.known": "dra_driver.devices.known_devices",
    "dra_driver.locks": "dra_driver.claims.locks",
    "dra_driver.metadata": "dra_driver.containers.device_metadata",
    "dra_driver.metrics.service": "dra_driver.metrics.driver_metrics",
    "dra_driver.mig": "dra_driver.device_sharing.mig_instances",
    "dra_driver.naming": "dra_driver.devices.naming",
    "dra_driver.opaque": "dra_driver.claims.device_configs",
    "dra_driver.plugin": "dra_driver.kubelet.plugin",
    "dra_driver.prepare": "dra_driver.claims.preparation",
    "dra_driver.prepared": "dra_driver.claims.prepared_claims",
    "dra_driver.probe.interface": "dra_driver.probe.probes",
    "dra_driver.probe.links": "dra_driver.probe.nvlinks.links",
    "dra_driver.probe.news": "dra_driver.probe.event_sets",
    "dra_driver.programs": "dra_driver.device_sharing.driver_programs",
    "dra_driver.publish.turn": "dra_driver.publish.publish_locks",
    "dra_driver.recovery": "dra_driver.claim_lifecycle.recovery",
    "dra_driver.registration": "dra_driver.kubelet.registration",
    "dra_driver.sharing": "dra_driver.device_sharing.mps_daemons",
    "dra_driver.sockets": "dra_driver.kubelet.sockets",
    "dra_driver.state": "dra_driver.claim_lifecycle.claim_owner",
    "dra_driver.troubles": "dra_driver.claim_lifecycle.lasting_conditions",
    "scheduler.gang.config": "scheduler.gang.queue_config",
    "scheduler.gang.machine": "scheduler.gang.decision_machine",
    "scheduler.gang.news": "scheduler.gang.refusal_changes",
    "scheduler.gang.queue": "scheduler.gang.queues",
    "scheduler.gang.quota": "scheduler.gang.quotas",
    "scheduler.gang.refill": "scheduler.gang.replacements",
    "scheduler.gang.room": "scheduler.gang.room_search",
    "scheduler.gang.strangers": "scheduler.gang.foreign_pods",
    "scheduler.kube.admits": "scheduler.kube.objects.node_selection",
    "scheduler.kube.allocation": "scheduler.kube.writer.allocation_status",
    "scheduler.kube.allocator": "scheduler.kube.writer.claim_writer",
    "scheduler.kube.carrier": "scheduler.kube.loop.executors",
    "scheduler.kube.catalog": "scheduler.kube.device_requests.device_catalog",
    "scheduler.kube.cel": "scheduler.kube.device_requests.cel",
    "scheduler.kube.cel_device": "scheduler.kube.device_requests.cel_device",
    "scheduler.kube.cel_methods": "scheduler.kube.device_requests.cel_methods",
    "scheduler.kube.cel_terms": "scheduler.kube.device_requests.cel_terms",
    "scheduler.kube.claim": "scheduler.kube.objects.claims",
    "scheduler.kube.classes": "scheduler.kube.objects.device_classes",
    "scheduler.kube.confined": "scheduler.kube.gangs.assigned_domains",
    "scheduler.kube.constraints": "scheduler.kube.device_requests.constraints",
    "scheduler.kube.event": "scheduler.kube.writer.kubernetes_events",
    "scheduler.kube.evictor": "scheduler.kube.writer.evictors",
    "scheduler.kube.explain": "scheduler.kube.explainer.explain_gangs",
    "scheduler.kube.explain_fleet": "scheduler.kube.explainer.explain_fleet",
    "scheduler.kube.explain_whatif": "scheduler.kube.explainer.explain_whatif",
    "scheduler.kube.explained": "scheduler.kube.explainer.answer_types",
    "scheduler.kube.cluster.node_choice.attached_volumes": "scheduler.kube.cluster.storage.attached_volumes",
    "scheduler.kube.cluster.node_choice.free_storage": "scheduler.kube.cluster.storage.free_storage",
    "scheduler.kube.cluster.node_choice.local_disks": "scheduler.kube.cluster.storage.local_disks",
    "scheduler.kube.cluster.node_choice.missing_drivers": "scheduler.kube.cluster.storage.missing_drivers",
    "scheduler.kube.cluster.node_choice.shared_volumes": "scheduler.kube.cluster.storage.shared_volumes",
    "scheduler.kube.cluster.node_choice.volume_nodes": "scheduler.kube.cluster.storage.volume_nodes",
    "scheduler.kube.fabric_file": "scheduler.kube.cluster.fabric_file",
    "scheduler.kube.fleet": "scheduler.kube.cluster.fleet",
    "scheduler.kube.followed": "scheduler.kube.tracking.tracked_gangs",
    "scheduler.kube.free": "scheduler.kube.writer.devices_free",
    "scheduler.kube.gang_record": "scheduler.kube.writer.gang_placement",
    "scheduler.kube.gangs.gang": "scheduler.kube.gangs.model_gangs",
    "scheduler.kube.gangs.group": "scheduler.kube.gangs.owners.pod_groups",
    "scheduler.kube.gangs.identity": "scheduler.kube.gangs.identities",
    "scheduler.kube.gangs.job": "scheduler.kube.gangs.owners.jobs",
    "scheduler.kube.gangs.jobset": "scheduler.kube.gangs.owners.jobsets",
    "scheduler.kube.gangs.lws": "scheduler.kube.gangs.owners.leader_worker_sets",
    "scheduler.kube.gangs.outline": "scheduler.kube.gangs.outlines",
    "scheduler.kube.gangs.recognize": "scheduler.kube.gangs.recognition",
    "scheduler.kube.gangs.seats": "scheduler.kube.gangs.ranks",
    "scheduler.kube.gangs.wanted": "scheduler.kube.gangs.topology_requests",
    "scheduler.kube.gangs.within": "scheduler.kube.gangs.kueue_domains",
    "scheduler.kube.index": "scheduler.kube.cluster.gang_index",
    "scheduler.kube.inference_pools": "scheduler.kube.reports.inference_pools",
    "scheduler.kube.knowledge": "scheduler.kube.cluster.webhook_lookup",
    "scheduler.kube.kueue": "scheduler.kube.objects.kueue",
    "scheduler.kube.kueue_answer": "scheduler.kube.reports.reservation_answer",
    "scheduler.kube.kueue_check": "scheduler.kube.kueue_admission.admission_check",
    "scheduler.kube.kueue_controller": "scheduler.kube.kueue_admission.check_controller",
    "scheduler.kube.kueue_gang": "scheduler.kube.kueue_admission.workload_gang",
    "scheduler.kube.lease": "scheduler.kube.writer.lease",
    "scheduler.kube.life": "scheduler.kube.tracking.timelines",
    "scheduler.kube.machine": "scheduler.kube.objects.node_devices",
    "scheduler.kube.manifest": "scheduler.kube.explainer.manifest",
    "scheduler.kube.mirror": "scheduler.kube.cluster.mirror",
    "scheduler.kube.names": "scheduler.model.names",
    "scheduler.kube.needs": "scheduler.kube.device_requests.needs",
    "scheduler.kube.node": "scheduler.kube.objects.nodes",
    "scheduler.kube.observer": "scheduler.kube.tracking.observers",
    "scheduler.kube.occupancy": "scheduler.kube.cluster.double_allocation",
    "scheduler.kube.occupants": "scheduler.kube.cluster.foreign_usage",
    "scheduler.kube.offers": "scheduler.kube.loop.room_search",
    "scheduler.kube.ownership": "scheduler.kube.cluster.ownership",
    "scheduler.kube.part": "scheduler.kube.objects.resource_slices",
    "scheduler.kube.pens": "scheduler.kube.writer.fenced_client",
    "scheduler.kube.pin": "scheduler.kube.writer.pod_patch",
    "scheduler.kube.places": "scheduler.kube.cluster.node_domains",
    "scheduler.kube.plan": "scheduler.kube.gangs.plans",
    "scheduler.kube.pod": "scheduler.kube.objects.pods",
    "scheduler.kube.recorder": "scheduler.kube.writer.event_recorder",
    "scheduler.kube.records": "scheduler.kube.writer.placement_writer",
    "scheduler.kube.recover": "scheduler.kube.writer.recovery",
    "scheduler.kube.releaser": "scheduler.kube.writer.pod_writer",
    "scheduler.kube.requests": "scheduler.kube.device_requests.pod_requests",
    "scheduler.kube.reservations": "scheduler.kube.kueue_admission.reservations",
    "scheduler.kube.rows": "scheduler.kube.device_requests.device_assignment",
    "scheduler.kube.scribe": "scheduler.kube.writer.plan_writer",
    "scheduler.kube.shared": "scheduler.kube.cluster.shared_claims",
    "scheduler.kube.shell": "scheduler.kube.loop.control_loop",
    "scheduler.kube.sighting": "scheduler.kube.views.gang_views",
    "scheduler.kube.story": "scheduler.kube.tracking.history",
    "scheduler.kube.taint_rule": "scheduler.kube.objects.taint_rules",
    "scheduler.kube.taken": "scheduler.kube.cluster.taken_accelerators",
    "scheduler.kube.verifier": "scheduler.kube.loop.verifiers",
    "scheduler.kube.words": "scheduler.kube.tracking.messages",
    "scheduler.kube.workload": "scheduler.kube.gangs.observed_gangs",
    "scheduler.kube.world": "scheduler.kube.cluster.world",
    "scheduler.metrics.crowd": "scheduler.metrics.tenants",
    "scheduler.model.admission": "scheduler.model.node_admission",
    "scheduler.model.attributes": "scheduler.model.resource_slices.device_attributes",
    "scheduler.model.claim": "scheduler.model.claims",
    "scheduler.model.device": "scheduler.model.devices",
    "scheduler.model.distance": "scheduler.model.distances",
    "scheduler.model.export": "scheduler.model.graph_exports",
    "scheduler.model.extended": "scheduler.model.resource_slices.extended_resources",
    "scheduler.model.fabric": "scheduler.model.fabrics",
    "scheduler.model.gang": "scheduler.model.gangs",
    "scheduler.model.gpu_models": "scheduler.model.machine_models.gpu_models",
    "scheduler.model.layouts": "scheduler.model.machine_models.layouts",
    "scheduler.model.machines": "scheduler.model.machine_models.catalog",
    "scheduler.model.node": "scheduler.model.nodes",
    "scheduler.model.nvidia_slices": "scheduler.model.resource_slices.nvidia_reader",
    "scheduler.model.order": "scheduler.model.resource_slices.device_order",
    "scheduler.model.peers": "scheduler.model.resource_slices.nvlink_peers",
    "scheduler.model.published": "scheduler.model.resource_slices.fields",
    "scheduler.model.quantity": "scheduler.model.quantities",
    "scheduler.model.request": "scheduler.model.requests",
    "scheduler.model.slice_reader": "scheduler.model.resource_slices.muster_reader",
    "scheduler.model.slices": "scheduler.model.resource_slices.node_slices",
    "scheduler.model.wires": "scheduler.model.node_graphs",
    "scheduler.model.wishes": "scheduler.model.annotations",
    "scheduler.placement.assigned": "scheduler.placement.packing.assigned_domains",
    "scheduler.placement.bandwidth": "scheduler.placement.bandwidths",
    "scheduler.placement.block": "scheduler.placement.feasibility.blocks",
    "scheduler.placement.bound": "scheduler.placement.packing.bound_gangs",
    "scheduler.placement.choice": "scheduler.placement.packing.role_choice",
    "scheduler.placement.clearing": "scheduler.placement.evictions.victim_search",
    "scheduler.placement.defragment": "scheduler.placement.evictions.defragmentation",
    "scheduler.placement.devices": "scheduler.placement.device_choice",
    "scheduler.placement.domains": "scheduler.placement.feasibility.domain_capacity",
    "scheduler.placement.explain": "scheduler.placement.explanations",
    "scheduler.placement.fit": "scheduler.placement.feasibility.node_capacity",
    "scheduler.placement.gang_price": "scheduler.placement.packing.gang_prices",
    "scheduler.placement.openings": "scheduler.placement.score.openings",
    "scheduler.placement.pack": "scheduler.placement.packing.packs",
    "scheduler.placement.partition_prices": "scheduler.placement.pricing.partition_prices",
    "scheduler.placement.partitions": "scheduler.placement.feasibility.partitions",
    "scheduler.placement.placement": "scheduler.placement.placements",
    "scheduler.placement.plan": "scheduler.placement.transactions",
    "scheduler.placement.policy": "scheduler.placement.scoring_policies",
    "scheduler.placement.preempt": "scheduler.placement.evictions.preemption",
    "scheduler.placement.prices": "scheduler.placement.pricing.price_tables",
    "scheduler.placement.refusal": "scheduler.placement.feasibility.refusals",
    "scheduler.placement.rows": "scheduler.placement.score.cost_rows",
    "scheduler.placement.scoring": "scheduler.placement.scorings",
    "scheduler.placement.search": "scheduler.placement.packing.default_rule",
    "scheduler.placement.target": "scheduler.placement.pricing.targets",
    "scheduler.placement.tas": "scheduler.placement.packing.kueue_rules",
    "scheduler.placement.unsuited": "scheduler.placement.feasibility.unsuited_nodes",
    "scheduler.record.fleet": "scheduler.record.fleet_files",
    "scheduler.record.journal": "scheduler.record.journals",
    "scheduler.record.line": "scheduler.record.lines",
    "scheduler.record.replay": "scheduler.record.replays",
    "scheduler.snapshot.admitted": "scheduler.snapshot.admissions",
    "scheduler.snapshot.demand": "scheduler.snapshot.demands",
    "scheduler.snapshot.state": "scheduler.snapshot.snapshots",
    "scheduler.snapshot.topology": "scheduler.snapshot.topologies",
    "scheduler.snapshot.tree": "scheduler.snapshot.trees",
    "scheduler.tracing.opening": "scheduler.tracing.startup",
    "scheduler.web.answers": "scheduler.web.extender_api.answers",
    "scheduler.web.asked": "scheduler.web.pod_rules.extended_requests",
    "scheduler.web.explain": "scheduler.web.explain_routes",
    "scheduler.web.extender": "scheduler.web.extender_api.extenders",
    "scheduler.web.first_fit": "scheduler.web.extender_api.first_fit",
    "scheduler.web.sheet": "scheduler.web.extender_api.node_names",
    "scheduler.web.wire": "scheduler.web.extender_api.messages",
    "simulator.fleet.load": "simulator.fleet.fleets",
    "simulator.fleet.spec": "simulator.fleet.fleet_documents",
    "simulator.inflation": "simulator.packing_study.inflation",
    "simulator.kernel.frag": "simulator.kernel.fragmentation",
    "simulator.outcome": "simulator.outcomes",
    "simulator.published": "simulator.packing_study.published_results",
    "simulator.report.comparesheets": "simulator.report.sheets.comparison_sheets",
    "simulator.report.fleetsheets": "simulator.report.sheets.fleet_sheets",
    "simulator.report.runsheets": "simulator.report.sheets.run_sheets",
    "simulator.report.tracesheets": "simulator.report.sheets.trace_sheets",
    "simulator.report.whole": "simulator.whole_files",
    "simulator.runtime": "simulator.collectives.runtimes",
    "simulator.runtime_fit": "simulator.collectives.runtime_fit",
    "simulator.study": "simulator.packing_study.studies",
    "simulator.trace.azure": "simulator.trace.formats.azure",
    "simulator.trace.elasticflow": "simulator.trace.formats.elasticflow",
    "simulator.trace.gavel": "simulator.trace.formats.gavel",
    "simulator.trace.job": "simulator.trace.jobs",
    "simulator.trace.load": "simulator.trace.traces",
    "simulator.trace.mooncake": "simulator.trace.formats.mooncake",
    "simulator.trace.openb": "simulator.trace.formats.openb",
    "simulator.trace.schema": "simulator.trace.formats.muster_columns",
    "simulator.trace.swf": "simulator.trace.formats.swf",
    "simulator.trace.table": "simulator.trace.tables",
    "simulator.trace.workload": "simulator.trace.workloads",
}
"""Where each module of 0.1.0 is now."""

JSON_OBJECT = "scheduler.apiserver.json_objects.JsonObject"
JSON_DICT = "scheduler.apiserver.json_objects.JsonDict"

NAMES: dict[str, dict[str, str]] = {
    "dra_driver.app": {"Node.tell_stream": "Node.add_stream_listener", "Node(tell_stream)": "add_stream_listener"},
    "dra_driver.claim_lifecycle.claim_owner": {"Object": JSON_OBJECT, "Parts": "Collaborators", "State": "ClaimOwner"},
    "dra_driver.claim_lifecycle.claims_api": {
        "NodeEvents": "dra_driver.claim_lifecycle.node_events.NodeEvents",
        "StatusWriter.tell": "StatusWriter.update",
        "UNAUTHORIZED": "dra_driver.claim_lifecycle.node_events.UNAUTHORIZED",
    },
    "dra_driver.claim_lifecycle.lasting_conditions": {
        "Tell": "RecordEvent",
        "Troubles": "LastingConditions",
        "LastingConditions(tell)": "record",
    },
    "dra_driver.claim_lifecycle.node_events": {"NodeEvents.tell": "NodeEvents.warn"},
    "dra_driver.claim_lifecycle.recovery": {"Recovery(tell)": "record"},
    "dra_driver.containers.cdi_files": {"Folder": "CdiFolder"},
    "dra_driver.containers.device_metadata": {"Folder": "MetadataFolder"},
    "dra_driver.containers.host_files": {"SOCKETS": "dra_driver.former_calls.SOCKETS"},
    "dra_driver.device_sharing.mps_daemons": {"MEMORY_MIB": "dra_driver.former_calls.MEMORY_MIB"},
    "dra_driver.devices.inventories": {
        "Inventory.found": "Inventory.discovered",
        "Inventory.tell": "Inventory.add_listener",
        "Inventory(found)": "discovered",
        "Inventory.tell(changed)": "listener",
    },
    "dra_driver.devices.known_devices": {"Known": "KnownNode"},
    "dra_driver.devices.naming": {"merged(found)": "discovered"},
    "dra_driver.health.clearing": {"Folder": "RequestFolder", "Request.told": "Request.event_message"},
    "dra_driver.health.kept": {"Kept": "FaultsFile"},
    "dra_driver.health.model": {"TOLD": "EVENT_FAULTS"},
    "dra_driver.health.report": {"Told": "FaultReport"},
    "dra_driver.health.source": {"Source.tell": "Source.update"},
    "dra_driver.health.taints": {"UTC": "datetime.UTC"},
    "dra_driver.health.watcher": {
        "HealthWatcher.found": "HealthWatcher.update_devices",
        "HealthWatcher.tell": "HealthWatcher.add_listener",
        "HealthWatcher.tell_cleared": "HealthWatcher.add_cleared_listener",
        "HealthWatcher.tell_end": "HealthWatcher.add_end_listener",
        "HealthWatcher.tell_stream": "HealthWatcher.add_stream_listener",
        "Watcher": "dra_driver.former_calls.Watcher",
    },
    "dra_driver.kubelet.instances": {"Instance": "dra_driver.former_calls.Instance"},
    "dra_driver.kubelet.registration": {"Registration(told)": "notify"},
    "dra_driver.metrics.dcgm": {"families(found)": "gpu_rows"},
    "dra_driver.metrics.otel": {"families(found)": "gpu_rows"},
    "dra_driver.metrics.own": {"families(found)": "gpu_rows"},
    "dra_driver.metrics.rows": {
        "Seen": "NodeReadings",
        "NodeReadings.found": "NodeReadings.discovered",
        "NodeReadings(found)": "discovered",
    },
    "dra_driver.metrics.scrape": {"Scrape": "dra_driver.former_calls.Scrape"},
    "dra_driver.metrics.driver_metrics": {"Service(found)": "inventory"},
    "dra_driver.metrics.server": {"answers": "unanswered"},
    "dra_driver.metrics.users": {"Held": "ClaimedDevice", "users(told)": "used"},
    "dra_driver.metrics.work": {"Publisher(turn)": "lock", "Work": "WorkMetrics"},
    "dra_driver.probe.calls": {"UNTOLD": "UNAVAILABLE", "asked": "optional", "ours": "hardware_error", "told": "named"},
    "dra_driver.probe.discovery": {"kind(found)": "topology"},
    "dra_driver.probe.event_sets": {"News": "EventSet"},
    "dra_driver.probe.host": {
        "found_library": "find_library",
        "DISPLAY": "dra_driver.former_calls.DISPLAY",
        "NVIDIA": "dra_driver.former_calls.NVIDIA",
    },
    "dra_driver.publish.plan": {"plan(found)": "existing"},
    "dra_driver.publish.publish_locks": {"Turn": "PublishLock"},
    "dra_driver.publish.publisher": {"Publisher(turn)": "lock", "Wanted": "NodeState"},
    "scheduler.apiserver.credentials": {"Fixed": "FixedHeader", "Given": "PluginCredential"},
    "scheduler.app": {
        "LEFT_OUT_TOLD": "scheduler.replica.terms.LEFT_OUT_NAMED",
        "Planned": "scheduler.replica.extender_answers.PlannedNodes",
        "Scheduler.shell": "Scheduler.loop",
        "Scheduler(shell)": "loop",
    },
    "scheduler.eviction": {
        "Held": "HoldersByPod",
        "HoldersByPod(now)": "loop",
        "HoldersByPod.now": "HoldersByPod.loop",
    },
    "scheduler.explanation": {
        "Desk": "Explainer",
        "PRIORITY": "scheduler.apiserver.priorities.MOST",
        "Explainer.shell": "Explainer.loop",
        "Explainer(shell)": "loop",
    },
    "scheduler.gang.backfill": {"beside(found)": "placement"},
    "scheduler.gang.forecasts.run_times": {"in_words": "scheduler.former_calls.run_time_in_words"},
    "scheduler.gang.foreign_pods": {"Stranger": "ForeignPod", "Strangers": "ForeignPods"},
    "scheduler.gang.holdings": {
        "Holdings.add(one)": "holding",
        "Holdings.replace(one)": "holding",
        "left(one)": "holding",
    },
    "scheduler.gang.queues": {"Shape.told": "Shape.last_answer", "Shape(told)": "last_answer"},
    "scheduler.gang.room_search": {
        "moves": "scheduler.former_calls.moves",
        "offer": "scheduler.former_calls.offer",
        "victims": "scheduler.former_calls.victims",
    },
    "scheduler.kube.cluster.foreign_usage": {
        "Occupants": "ForeignUsage",
        "PARTITION": "scheduler.model.devices.PARTITION_MARK",
        "by_pool(found)": "rows",
        "devices(found)": "rows",
        "ForeignUsage.overdue": "scheduler.former_calls.overdue",
        "ForeignUsage.told": "ForeignUsage.reported",
        "ForeignUsage(told)": "reported",
    },
    "scheduler.kube.cluster.gang_index": {
        "Index": "GangIndex",
        "GangIndex.change(told)": "change",
        "GangIndex.users(one)": "claim",
    },
    "scheduler.kube.cluster.mirror": {"Mirror.told": "Mirror.listener", "Mirror(told)": "listener"},
    "scheduler.kube.cluster.node_domains": {"Places": "NodeDomains"},
    "scheduler.kube.cluster.ownership": {
        "concerns(found)": "known",
        "foreign(found)": "known",
        "backed(found)": "known",
        "check_claims(found)": "known",
        "left_alone(found)": "known",
        "Owned.missing(found)": "known",
    },
    "scheduler.kube.cluster.shared_claims": {"all_run": "all_served"},
    "scheduler.kube.cluster.taken_accelerators": {"accelerators(found)": "placement"},
    "scheduler.kube.cluster.webhook_lookup": {"Knowledge": "WebhookLookup"},
    "scheduler.kube.cluster.world": {"Raw": JSON_OBJECT, "World.told": "World.changed"},
    "scheduler.kube.device_requests.cel_device": {
        "Missing": "MissingField",
        "Optional.found": "Optional.content",
        "Optional(found)": "content",
    },
    "scheduler.kube.device_requests.claim_drivers": {"nodes_without": "scheduler.former_calls.nodes_without"},
    "scheduler.kube.device_requests.device_assignment": {"of": "scheduler.former_calls.assign_devices"},
    "scheduler.kube.device_requests.device_catalog": {
        "Published": "PublishedDevice",
        "Wanted": "DeviceFilter",
        "Unselectable": "SelectorError",
        "Catalog.shape(one)": "machine",
    },
    "scheduler.kube.device_requests.needs": {"of_spec(found)": "classes", "of_exact(found)": "classes"},
    "scheduler.kube.device_requests.passthrough_requests": {
        "selectors_of": "scheduler.kube.objects.device_classes.selectors_of"
    },
    "scheduler.kube.device_requests.pod_requests": {"of(found)": "classes", "of_claims(found)": "classes"},
    "scheduler.kube.explainer.explain_fleet": {
        "Use": "GpuUse",
        "topology(told)": "explainer",
        "top(told)": "explainer",
    },
    "scheduler.kube.explainer.explain_gangs": {
        "Verdict": "NodeVerdicts",
        "Missing": "NoSuchObject",
        "Explain.line(one)": "tracked",
        "recognised(found)": "workload",
        "members(one)": "gang",
        "candidate(one)": "placement",
        "refused(one)": "rejection",
        "Explain.shell": "Explain.loop",
        "Explain(shell)": "loop",
        "recognised(shell)": "loop",
    },
    "scheduler.kube.explainer.explain_whatif": {
        "Found": "Search",
        "Trial.found": "Trial.searches",
        "Trial.told": "Trial.explainer",
        "Trial(told)": "explainer",
        "Trial(found)": "searches",
        "trial(told)": "explainer",
    },
    "scheduler.kube.explainer.manifest": {
        "Item": JSON_OBJECT,
        "Over": "Overlay",
        "Wanted": "ManifestGang",
        "gangs(sight)": "view",
    },
    "scheduler.kube.gangs.assigned_domains": {"confined(found)": "observed"},
    "scheduler.kube.gangs.identities": {"Item": JSON_OBJECT},
    "scheduler.kube.gangs.kueue_domains": {"Item": JSON_OBJECT, "Seats": "RoleRanks", "assigned(found)": "gang_roles"},
    "scheduler.kube.gangs.model_gangs": {"of(one)": "outline", "of(found)": "gang_roles"},
    "scheduler.kube.gangs.observed_gangs": {"Within": "AssignedDomain", "Workload": "ObservedGang"},
    "scheduler.kube.gangs.outlines": {
        "Item": JSON_OBJECT,
        "Part": "RoleOutline",
        "Outline": "GangOutline",
        "Seated": "IndexedPod",
        "found": "required",
    },
    "scheduler.kube.gangs.owners.jobs": {"Item": JSON_OBJECT, "Work": "RemainingPods", "outlines": "read"},
    "scheduler.kube.gangs.owners.jobsets": {"Item": JSON_OBJECT, "outlines": "read"},
    "scheduler.kube.gangs.owners.leader_worker_sets": {"Item": JSON_OBJECT, "outlines": "read"},
    "scheduler.kube.gangs.owners.pod_groups": {"Item": JSON_OBJECT},
    "scheduler.kube.gangs.ranks": {"told_rank": "written_rank"},
    "scheduler.kube.gangs.roles": {"of(one)": "outline"},
    "scheduler.kube.gangs.topology_requests": {
        "Wanted": "TopologyRequest",
        "of_role(told)": "pod_notes",
        "same(one)": "first",
    },
    "scheduler.kube.kueue_admission.admission_check": {
        "Desk": "CheckedWorkloads",
        "HOLD_S": "scheduler.kube.reports.reservation_answer.HOLD_S",
    },
    "scheduler.kube.kueue_admission.check_controller": {
        "AGAIN_S": "scheduler.former_calls.CHECK_AGAIN_S",
        "KINDS": "scheduler.kube.cluster.world.KUEUE_KINDS",
        "Controller.told": "Controller.changed",
        "Controller.desk": "Controller.workloads",
        "Controller.pen": "Controller.api",
        "Controller(desk)": "workloads",
        "Controller(pen)": "api",
    },
    "scheduler.kube.kueue_admission.reservations": {
        "Reservations.shell": "Reservations.loop",
        "Reservations(shell)": "loop",
    },
    "scheduler.kube.kueue_admission.workload_gang": {"of(sight)": "view"},
    "scheduler.kube.loop.control_loop": {
        "Shell": "ControlLoop",
        "ControlLoop.carrier": "ControlLoop.executor",
        "ControlLoop.followed": "ControlLoop.tracked",
        "ControlLoop.occupants": "ControlLoop.foreign",
        "ControlLoop.offers": "ControlLoop.rooms",
        "ControlLoop.sight": "ControlLoop.view",
        "ControlLoop(sight)": "view",
        "ControlLoop(carrier)": "executor",
        "ControlLoop(followed)": "tracked",
        "ControlLoop(occupants)": "foreign",
        "ControlLoop(offers)": "rooms",
        "ControlLoop.reserve(found)": "workload",
    },
    "scheduler.kube.loop.executors": {
        "Done": "WriteResult",
        "PlannedPod": "scheduler.kube.gangs.plans.PlannedPod",
        "Carrier": "Executor",
        "Executor.scribe": "Executor.writer",
        "PODS_TOLD": "scheduler.kube.reports.gang_reports.PODS_WITH_EVENTS",
        "Executor(scribe)": "writer",
        "Executor.forget(one)": "plan",
        "Executor.go_on_evicting(found)": "workload",
        "Executor.remember(one)": "plan",
        "Executor.say_offered(found)": "offer",
    },
    "scheduler.kube.loop.room_search": {"Offers": "RoomSearch"},
    "scheduler.kube.loop.verifiers": {
        "Verifier.devices(told)": "foreign",
        "Verifier.tell": "Verifier.record",
        "Verifier(tell)": "record",
        "Verifier.found": "Verifier.conflicts",
        "Verifier(found)": "conflicts",
        "Tell": "RecordEvent",
        "NODES_TOLD": "NODES_NAMED",
    },
    "scheduler.kube.objects.claims": {"Item": JSON_OBJECT},
    "scheduler.kube.objects.device_classes": {"Item": JSON_OBJECT},
    "scheduler.kube.objects.kueue": {"Item": JSON_OBJECT},
    "scheduler.kube.objects.node_devices": {"Machine": "NodeDevices", "on_node(one)": "machine"},
    "scheduler.kube.objects.node_selection": {
        "Item": JSON_OBJECT,
        "tolerations(found)": "items",
        "both(one)": "admission",
    },
    "scheduler.kube.objects.nodes": {"Item": JSON_OBJECT},
    "scheduler.kube.objects.pods": {"Item": JSON_OBJECT},
    "scheduler.kube.objects.resource_slices": {"Taint": "DeviceTaint", "Item": JSON_OBJECT, "Part": "ResourceSlice"},
    "scheduler.kube.objects.taint_rules": {"Item": JSON_OBJECT},
    "scheduler.kube.reports.inference_pools": {"Item": JSON_OBJECT, "serving(found)": "members"},
    "scheduler.kube.reports.reservation_answer": {"timestamp": "scheduler.former_calls.timestamp"},
    "scheduler.kube.tracking.history": {
        "Story": "History",
        "History.decided(found)": "follows",
        "History.failed(one)": "timeline",
        "History.written(one)": "timeline",
    },
    "scheduler.kube.tracking.messages": {
        "asks(one)": "request",
        "offered(found)": "offer",
        "placed(found)": "placement",
    },
    "scheduler.kube.tracking.observers": {
        "Ear": "Listener",
        "Observer.ears": "Observer.listeners",
        "Observer.lives": "Observer.by_gang",
        "Stage.ears": "Stage.listeners",
        "Stage.one": "Stage.timeline",
        "Listener.began(one)": "timeline",
        "Listener.bound(one)": "timeline",
        "Listener.decided(found)": "follows",
        "Listener.ended(one)": "timeline",
        "Listener.failed(one)": "timeline",
        "Listener.planned(one)": "timeline",
        "Listener.stage(one)": "timeline",
        "Listener.waits(one)": "timeline",
        "Listener.written(one)": "timeline",
        "Observer(ears)": "listeners",
        "Observer(lives)": "by_gang",
        "Observer.decided(found)": "follows",
        "Stage(one)": "timeline",
        "Stage(ears)": "listeners",
    },
    "scheduler.kube.tracking.timelines": {"Life": "Timeline"},
    "scheduler.kube.tracking.tracked_gangs": {
        "Followed": "TrackedGang",
        "TrackedGang.let_go_at": "TrackedGang.released_at",
        "TrackedGang.seats": "TrackedGang.ranked",
        "TrackedGang.short_since": "TrackedGang.incomplete_since",
        "TrackedGang.told": "TrackedGang.announced",
        "TrackedGang(seats)": "ranked",
        "TrackedGang(told)": "announced",
        "TrackedGang(short_since)": "incomplete_since",
        "TrackedGang(let_go_at)": "released_at",
        "TrackedGang.see(found)": "workload",
    },
    "scheduler.kube.views.gang_views": {
        "Sight": "GangView",
        "GangView.grants(found)": "workload",
        "GangView.hidden(found)": "workload",
        "GangView.left_alone(found)": "workload",
        "GangView.planned": "scheduler.kube.views.plan_builder.build",
        "GangView.remaining(found)": "workload",
        "GangView.standing(found)": "workload",
        "GangView.unwritten(one)": "plan",
        "Unplannable": "scheduler.kube.views.plan_builder.Unplannable",
    },
    "scheduler.kube.views.used_quotas": {
        name: f"scheduler.former_calls.quota_{name}" for name in ("full", "full_for_claims", "in_the_way", "lacking")
    },
    "scheduler.kube.writer.allocation_status": {"Item": JSON_DICT, "body(one)": "claim"},
    "scheduler.kube.writer.claim_writer": {
        "Item": JSON_DICT,
        "Allocator": "ClaimWriter",
        "ClaimWriter.pen": "ClaimWriter.api",
        "ClaimWriter(pen)": "api",
    },
    "scheduler.kube.writer.devices_free": {"overlap(one)": "held"},
    "scheduler.kube.writer.event_recorder": {
        "AGAIN_S": "scheduler.former_calls.EVENT_AGAIN_S",
        "Recorder": "EventRecorder",
        "EventRecorder.tell": "EventRecorder.record",
    },
    "scheduler.kube.writer.evictors": {
        "AGAIN_S": "scheduler.former_calls.EVICTION_AGAIN_S",
        "Evictor.pen": "Evictor.api",
        "Evictor(pen)": "api",
    },
    "scheduler.kube.writer.fenced_client": {
        "FIRST_WAIT_S": "scheduler.former_calls.FIRST_WAIT_S",
        "LONGEST_WAIT_S": "scheduler.former_calls.LONGEST_WAIT_S",
        "Pen": "FencedClient",
        "FencedClient.epoch": "FencedClient.term",
        "FencedClient(epoch)": "term",
        "FencedClient.compare(epoch)": "term",
    },
    "scheduler.kube.writer.gang_placement": {
        "Item": JSON_DICT,
        "epoch": "term",
        "body(epoch)": "term",
        "offer(found)": "offered",
    },
    "scheduler.kube.writer.lease": {"Lease.epoch": "Lease.term", "Lease(epoch)": "term"},
    "scheduler.kube.writer.kubernetes_events": {
        "Ledger.tell": "Ledger.record",
        "Told": "Series",
        "Ledger.forget(told)": "series",
    },
    "scheduler.kube.writer.placement_writer": {
        "Item": JSON_DICT,
        "Records": "PlacementWriter",
        "PlacementWriter.pen": "PlacementWriter.api",
        "PlacementWriter.tell": "PlacementWriter.update_status",
        "PlacementWriter(pen)": "api",
    },
    "scheduler.kube.writer.plan_writer": {
        "Item": JSON_DICT,
        "Scribe": "PlanWriter",
        "PlanWriter.pen": "PlanWriter.fenced",
        "PlanWriter.epoch": "PlanWriter.term",
        "PlanWriter(epoch)": "term",
    },
    "scheduler.kube.writer.pod_patch": {"Item": JSON_DICT},
    "scheduler.kube.writer.pod_writer": {
        "Item": JSON_DICT,
        "Releaser": "PodWriter",
        "PodWriter.any_let_go": "PodWriter.any_released",
        "PodWriter.pen": "PodWriter.api",
        "PodWriter(pen)": "api",
    },
    "scheduler.kube.writer.recovery": {
        "Item": JSON_DICT,
        "sweep(pen)": "api",
        "Found": "KnownPlan",
        "KnownPlan.let_go": "KnownPlan.released",
        "Cluster.found": "Cluster.compare",
        "Cluster.found(one)": "plan",
        "Cluster.taken(one)": "plan",
        "sweep(followed)": "tracked",
    },
    "scheduler.kubectl.reach": {"Where": "Location"},
    "scheduler.kubectl.records": {"Item": JSON_OBJECT},
    "scheduler.metrics.cluster": {"Cluster.shell": "Cluster.loop", "Cluster(shell)": "loop"},
    "scheduler.metrics.meters": {"new(shell)": "loop", "known(now)": "loop"},
    "scheduler.metrics.work": {
        "Work": "EventCounters",
        "EventCounters.decided(found)": "decided",
        "EventCounters.stage(one)": "timeline",
        "EventCounters.written(one)": "timeline",
        "EventCounters.bound(one)": "timeline",
        "EventCounters.failed(one)": "timeline",
    },
    "scheduler.model.annotations": {"Wishes": "GangAnnotations"},
    "scheduler.model.claims": {"Held": "AllocatedHolding"},
    "scheduler.model.resource_slices.muster_reader": {"topology(found)": "published"},
    "scheduler.model.resource_slices.nvidia_reader": {"topology(found)": "published"},
    "scheduler.placement.evictions.defragmentation": {"defragment": "scheduler.former_calls.defragment"},
    "scheduler.placement.evictions.victim_search": {"Spent": "SearchLimit"},
    "scheduler.placement.feasibility.refusals": {"POD_SLOTS": "scheduler.former_calls.POD_SLOTS"},
    "scheduler.placement.feasibility.short_resources": {"POD_SLOTS": "scheduler.former_calls.POD_SLOTS"},
    "scheduler.placement.packing.assigned_domains": {"vertices(fabric_tree)": "tree", "found": "places"},
    "scheduler.placement.packing.bound_gangs": {"place": "scheduler.former_calls.place_bound"},
    "scheduler.placement.packing.default_rule": {"opportunity_cost": "scheduler.former_calls.opportunity_cost"},
    "scheduler.placement.packing.gang_prices": {"Worth": "FreePrices"},
    "scheduler.placement.packing.role_choice": {"choose_nodes": "scheduler.former_calls.choose_nodes"},
    "scheduler.record.lines": {
        "scored(one)": "scoring",
        "compiled(one)": "scored",
        "head(one)": "machine",
        "encode(one)": "machine",
        "digest(one)": "machine",
    },
    "scheduler.replica.extender_answers": {"PlannedNodes(now)": "loop", "PlannedNodes.now": "PlannedNodes.loop"},
    "scheduler.snapshot.snapshots": {"compare(one)": "snapshot"},
    "scheduler.tracing.exporter": {
        name: f"scheduler.tracing.span_exports.{name}"
        for name in ("Bounded", "CLOSE_S", "Counted", "MAX_QUEUE", "PATH")
    },
    "scheduler.tracing.spans": {
        "Story": "GangTrace",
        "Spans.header(found)": "trace",
        "Spans.planned(one)": "timeline",
        "Spans.waits(one)": "timeline",
        "Spans.began(one)": "timeline",
        "Spans.stage(one)": "timeline",
        "Spans.failed(one)": "timeline",
        "Spans.bound(one)": "timeline",
        "Spans.ended(one)": "timeline",
    },
    "scheduler.tracing.startup": {
        "ENDPOINTS": "scheduler.tracing.endpoints.ENDPOINTS",
        "wanted": "scheduler.tracing.endpoints.is_wanted",
    },
    "scheduler.cli": {"log_to_stderr": "scheduler.tracing.logs.to_stderr"},
    "scheduler.web.admission": {
        "Verdict": "AdmissionVerdict",
        "Item": JSON_OBJECT,
        "Knowledge": "ClusterLookup",
        "Stamp": "GangMembership",
    },
    "scheduler.web.explain_routes": {"Asked": "ExplainRequest"},
    "scheduler.web.extender_api.extenders": {"Verdict": "FilterVerdict"},
    "scheduler.web.extender_api.node_names": {"Sheet": "NodeAnswers"},
    "scheduler.web.openapi": {"Item": JSON_DICT},
    "scheduler.web.extender_api.messages": {"Refusal": "ErrorBody"},
    "scheduler.web.review": {"Asked": "ReviewRequest"},
    "scheduler.web.server": {
        "BODY_S": "scheduler.web.request_bodies.BODY_S",
        "Face": "Routes",
        "KEEP_ALIVE_S": "scheduler.web.listeners.KEEP_ALIVE_S",
        "Listener": "scheduler.web.listeners.Listener",
        "read_body": "scheduler.web.request_bodies.read",
    },
    "simulator.collectives.runtimes": {"Fixed": "RecordedRuntimes"},
    "simulator.commands.compare": {
        "Parting": "PolicyDifference",
        "summary(told)": "partings",
        "write(told)": "partings",
    },
    "simulator.commands.explain": {"history(said)": "decisions", "as_dict(said)": "decisions"},
    "simulator.commands.inputs": {"Given": "Arguments"},
    "simulator.compiled": {"Progress": "simulator.pieces.Progress"},
    "simulator.faults": {"Happening": "Incident"},
    "simulator.fleet.build": {"CLIQUE_LABEL": "simulator.fleet.machines.CLIQUE_LABEL"},
    "simulator.metrics": {
        "useful_s(found)": "outcome",
        "effective_ratio(found)": "outcome",
        "goodput(found)": "outcome",
        "served_gpu_s(found)": "outcome",
    },
    "simulator.packing_study.studies": {"run": "simulator.packing_study.former_calls.run"},
    "simulator.replay": {"Remains": "EndedPod", "Progress": "simulator.pieces.Progress", "joined(found)": "placement"},
    "simulator.report.figures": {
        "submitted(found)": "outcome",
        "gangs(found)": "outcome",
        "measures(found)": "outcome",
        "utilisation(found)": "outcome",
        "fragmentation(found)": "outcome",
        "share_of_best(found)": "outcome",
    },
    "simulator.report.page": {"Words": "Paragraph"},
    "simulator.report.sheets.comparison_sheets": {"changed(found)": "changes", "parted(found)": "divergence"},
    "simulator.report.sheets.run_sheets": {
        "waits_by_size(found)": "outcome",
        "waits_by_tenant(found)": "outcome",
        "waits_by_type(found)": "outcome",
        "bandwidth_by_size(found)": "outcome",
    },
    "simulator.scenario": {"Progress": "simulator.pieces.Progress"},
    "simulator.settings": {
        "Count": "scheduler.quota_documents.Count",
        "Quotas": "scheduler.quota_documents.Quotas",
        "QuotaSpec": "scheduler.quota_documents.QuotaSpec",
        "Tenant": "scheduler.quota_documents.Tenant",
    },
}
"""What changed its name, by the module where it stands or stood, as that is called now: the old name and the new one.

``Class.old: Class.new`` is for methods and attributes, a whole path for what moved to another module: a method that became
a function there takes the object first. ``function(old)``, ``Class(old)`` and ``Class.method(old)`` are for parameters.
"""

PROTOCOLS = "proto"
"""The package that `dra_driver.protocols` was. A Google library has the same name, and goes first where it is installed."""


def _new_path(name: str) -> str:
    return MODULES.get(name) or name.replace(PROTOCOLS, "dra_driver.protocols", 1)


class _Moved(importlib.abc.Loader):
    """Answers for a module at its old path with the module itself."""

    def exec_module(self, module: ModuleType) -> None:
        new = _new_path(module.__name__)
        warnings.warn(f"{module.__name__} is {new} now", DeprecationWarning, stacklevel=2)
        sys.modules[module.__name__] = importlib.import_module(new)

    def get_code(self, name: str) -> CodeType | None:
        """Return the code that ``python -m`` runs for an old path."""
        spec = importlib.util.find_spec(_new_path(name))
        return (
            spec.loader.get_code(spec.name) if spec and isinstance(spec.loader, importlib.abc.InspectLoader) else None
        )


class _Renamed(importlib.machinery.SourceFileLoader):
    """Loads a module and gives it the names that it had."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        names = NAMES[module.__name__]
        parameters: dict[str, dict[str, str]] = {}
        for old, new in names.items():
            function, _, parameter = old.rstrip(")").partition("(")
            owner, _, method = function.rpartition(".")
            if parameter:
                parameters.setdefault(function, {})[parameter] = new
            elif owner:  # the class has its new name already
                holder = getattr(module, new.partition(".")[0], None)
                if holder is None:
                    _alias(getattr(module, owner), method, _moved(new))
                else:
                    attribute = new.partition(".")[2]
                    _alias(holder, method, inspect.getattr_static(holder, attribute, _forwarded(attribute)))
        for function, renamed in parameters.items():
            _accept(module, function, renamed)

        def look_up(name: str) -> Any:
            if name not in names:
                raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
            warnings.warn(f"{module.__name__}.{name} is {names[name]} now", DeprecationWarning, stacklevel=2)
            elsewhere, _, new = names[name].rpartition(".")
            return getattr(importlib.import_module(elsewhere) if elsewhere else module, new)

        module.__getattr__ = look_up  # type: ignore[method-assign]


def _alias(holder: type, name: str, value: object) -> None:
    """Give a class a name that it had. A member that has taken the name since would silently become the other one."""
    if name in vars(holder) or name in inspect.get_annotations(holder):
        raise ImportError(
            f"{holder.__module__}.{holder.__name__}.{name} is a former name; call the new member otherwise"
        )
    setattr(holder, name, value)


def _forwarded(name: str) -> property:
    """Return a property that is another attribute of the same object."""
    return property(lambda owner: getattr(owner, name), lambda owner, value: setattr(owner, name, value))


def _moved(path: str) -> Callable[..., Any]:
    """Return a method that calls a function of another module, which is imported at the first call."""

    def call(*args: Any, **kwargs: Any) -> Any:
        module, _, name = path.rpartition(".")
        return getattr(importlib.import_module(module), name)(*args, **kwargs)

    return call


def _accept(module: ModuleType, path: str, renamed: dict[str, str]) -> None:
    """Have a function, method or class of a module take parameters by their old names too."""
    holder: Any = module
    *owners, name = path.split(".")
    for owner in owners:
        holder = getattr(holder, owner)
    if inspect.isclass(getattr(holder, name)):
        holder, name = getattr(holder, name), "__init__"
    function = getattr(holder, name)

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if not renamed.keys().isdisjoint(kwargs):
            kwargs = {renamed.get(key, key): value for key, value in kwargs.items()}
        return function(*args, **kwargs)

    call.former_parameters = renamed  # type: ignore[attr-defined]
    bound = isinstance(inspect.getattr_static(holder, name), staticmethod | classmethod)
    setattr(holder, name, staticmethod(call) if bound else call)


class _Finder(importlib.abc.MetaPathFinder):
    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        package = sys.modules.get(PROTOCOLS)
        ours = package is not None and package.__name__ == "dra_driver.protocols"
        if name in MODULES or (ours and name.startswith(f"{PROTOCOLS}.")):
            return importlib.machinery.ModuleSpec(name, _Moved())
        if name not in NAMES:
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path, target)
        if spec is not None and isinstance(spec.loader, importlib.machinery.SourceFileLoader):
            spec.loader = _Renamed(spec.loader.name, spec.loader.path)
        return spec


class _LastFinder(importlib.abc.MetaPathFinder):
    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        return importlib.machinery.ModuleSpec(name, _Moved()) if name == PROTOCOLS else None


sys.meta_path.insert(0, _Finder())
sys.meta_path.append(_LastFinder())
