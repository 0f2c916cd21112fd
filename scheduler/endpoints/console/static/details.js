// One gang or one node in full.

import { age, count, element, facts, gangLink, nodeLink, place, state, table, when } from "./elements.js";

const UNITS = { pods: "pod", GPUs: "GPU", NICs: "NIC" };

/** Return the domain that comes nearest to fitting a waiting gang, and what it lacks; null where no domain is to blame. */
export function nearest({ refusal }) {
  if (!refusal?.nearest || !refusal.missing || refusal.reason === "TenantQuotaExceeded") return null;
  const { nearest: name, missing, resource } = refusal;
  const unit = (missing === 1 && UNITS[resource]) || resource;
  const amount = `${resource === "pods" ? "capacity for " : ""}${missing.toLocaleString("en")} more ${unit}`;
  return { name, amount, text: `Closest fit: needs ${amount}` };
}

/** Return why a gang is where it is, or why it waits and what would help. `room` is null until it is known. */
export function gang(answer, room) {
  const { gang: line, refusal } = answer;
  const isOverQuota = refusal?.reason === "TenantQuotaExceeded"; // then no domain is to blame
  const waits = ["Waiting", "Rejected", "Incomplete"].includes(line.state);
  const lack = nearest(answer);
  return [
    element("div", { class: "row" }, element("h2", {}, `${line.kind === "Annotated" ? "Gang" : line.kind} ${line.namespace}/${line.owner || line.name}`), state(line.state), element("span", { class: "quiet" }, line.since && `for ${age(line.since)}`)),
    element("p", { class: "answer", id: "why" }, (line.cause ? `${line.reason}: ${[line.cause, line.remedy].filter(Boolean).join("; ")}` : line.why) || refusal?.text || "Its devices are allocated."),
    line.furtherCauses.length ? element("ul", { class: "causes", "aria-label": "Further causes" }, line.furtherCauses.map((cause) => element("li", {}, cause))) : null,
    facts({
      "Position": answer.queue && `${answer.queue.position} of ${answer.queue.total} in the cluster's queue`,
      "Estimated start": waits && line.state !== "Rejected" ? line.starts?.text || "unknown" : "",
      "Needs": lack && `${lack.amount} in ${place("", lack.name)}`,
      "Blocked by": line.state === "Waiting" ? element("span", { id: "room" }, roomText(room)) : "",
      "Pods": line.state === "Ended" ? "" : `${line.placed} of ${line.wanted} placed`,
      "Requests": answer.roles.map((role) => `${count(role.count, "pod")}${role.name === "pods" ? "" : ` of role ${role.name}`}${role.asks && `, ${role.count > 1 ? "each " : ""}with ${role.asks}`}`).join("; "),
      "Tenant": line.tenant && `${line.tenant}, priority ${line.priority}`,
      "Domain": line.domain && place(line.level, line.domain),
      "Bandwidth": line.bandwidthMbS ? `${Math.round(line.bandwidthMbS / 1000)} GB/s predicted${line.linksAssumed ? " (links assumed)" : ""}` : "",
      "Decision ID": answer.decisionId,
    }),
    ...section("Reserved nodes", answer.kept, ["Node", "Free at", "Used by"], (node) => [nodeLink(node.node), node.freeAt, links(node.usedBy)]),
    ...section("Devices", answer.members.filter((member) => member.node), ["Rank", "Pod", "Node", "Devices"], (member) => [`${member.rank}`, member.pod, nodeLink(member.node), member.devices.map((device) => device.device).join(" ")]),
    ...section("Rejected domains", isOverQuota ? [] : answer.passedOver, ["Domain", "Reason"], (domain) => [place(domain.level, domain.domain), domain.why]),
    ...section("Scores (lower is better)", answer.compared.filter((domain) => domain.terms.length), ["Domain", "Score"], (domain) => [place(domain.level, domain.domain), domain.terms.map((term) => `${term.name} ${term.value}`).join(", ")]),
    ...section("History", answer.history.toReversed(), ["Time", "Decision", "Message"], (entry) => [when(entry.at), entry.what, [entry.text, entry.because && element("div", { class: "quiet" }, `Trigger: ${entry.because}`)].filter(Boolean)]),
  ];
}

function roomText(room) {
  if (!room) return "searching…";
  if (!room.clearing) return room.text;
  const victims = room.clearing.gangs.map((victim) => [gangLink(victim.gang, victim.workload || victim.gang), ` (${count(victim.gpus, "GPU")}, priority ${victim.priority})`]);
  return [...joined(victims), room.clearing.allowed ? "; Muster would preempt these pods" : ""];
}

/** Return one node: its devices, who has them, and how they are linked. `withheld` is why its free GPUs are not available. */
export function node(answer, withheld) {
  const { use } = answer;
  const sound = (answer.closed && "node excluded") || (answer.health && "node suspect") || "healthy";
  const isLinked = answer.links.length > 0;
  return [
    element("h2", {}, `Node ${answer.name}`),
    element("p", { class: "answer" }, answer.closed ? `Unschedulable: ${withheld ?? answer.closed}` : `${use.free + use.inMaintenance} of ${count(use.gpus, "GPU")} ${withheld ?? (use.inMaintenance ? "in maintenance" : "free")}`),
    facts({
      "Health": answer.health && `The node ${answer.health}.`,
      "Domain": answer.domain,
      "Machine model": answer.machine,
      "GPU driver": answer.driverVersion,
      "CPU free": `${use.cpuFreeMilli / 1000} of ${use.cpuMilli / 1000}`,
      "Memory free": `${Math.round(use.memoryFreeMib / 1024)} of ${Math.round(use.memoryMib / 1024)} GiB`,
      "Gangs": links(use.gangs),
    }),
    ...section("Devices", answer.devices, ["Device", "Model", "Health", "Allocated", "Memory in use", "Gangs"], (device) => [
      device.name,
      `${device.model}, ${Math.round(device.memoryMib / 1024)} GiB`,
      device.held ? `healthy, ${device.held}` : device.taints.join(", ") || (device.failed ? "failed" : sound),
      (device.failed || device.held) && !device.gangs.length ? "" : `${Math.round((1000 - device.freeMilli) / 10)} %`,
      device.memoryUsedMib === null ? "unknown" : `${Math.round(device.memoryUsedMib / 1024)} GiB`,
      links(device.gangs),
    ]),
    ...(answer.kubeletChooses ? [element("p", { class: "quiet" }, "A device plugin serves this node. The rows only count its GPUs: the kubelet chooses which one a pod gets.")] : []),
    element("h3", {}, answer.linksAre === "assumed" ? "NVLink (assumed from the machine model)" : "NVLink"),
    isLinked ? matrix(answer) : element("p", { class: "quiet" }, answer.linksAre === "unknown" ? "The links between these devices are unknown." : "No NVLinks between these GPUs."),
  ];
}

function matrix(answer) {
  if (answer.kubeletChooses) return [element("p", {}, `Up to ${Math.round(Math.max(...answer.links.map((link) => link.gbps)))} GB/s in one direction between two GPUs.`)];
  const speeds = answer.devices.map(() => answer.devices.map(() => ""));
  for (const { a, b, gbps } of answer.links) speeds[a][b] = speeds[b][a] = `${Math.round(gbps)}`;
  const rows = answer.devices.map((device, at) => [device.name, ...speeds[at]]);
  return [element("p", { class: "quiet" }, "GB/s in one direction"), table(["", ...answer.devices.map((device) => device.name)], rows)];
}

function section(title, items, heads, row) {
  return items.length ? [element("h3", {}, title), table(heads, items.map(row))] : [];
}

const links = (keys) => (keys.length ? element("span", {}, ...joined(keys.map((key) => [gangLink(key)]))) : "");

const joined = (parts) => parts.flatMap((part, at) => (at ? [", ", ...part] : part));
