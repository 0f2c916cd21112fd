// One gang or one node in full.

import { age, count, element, facts, gangLink, nodeLink, state, table, when } from "./elements.js";

/** Return why a gang is where it is, or why it waits and what would help. `room` is null until it is known. */
export function gang(answer, room) {
  const { gang: line, refusal } = answer;
  const isOverQuota = refusal?.reason === "TenantQuotaExceeded"; // then no domain is to blame
  const waits = ["Waiting", "Rejected", "Incomplete"].includes(line.state);
  return [
    element("div", { class: "row" }, element("h2", {}, `${line.kind} ${line.namespace}/${line.owner || line.name}`), state(line.state), element("span", { class: "quiet" }, line.since && `for ${age(line.since)}`)),
    element("p", { class: "answer", id: "why" }, refusal?.text || line.why || "It has its devices."),
    facts({
      "When": waits && line.state !== "Rejected" ? line.starts?.text || "nothing tells yet" : "",
      "Lacks": refusal?.nearest && !isOverQuota ? `${refusal.missing} ${refusal.resource} in ${refusal.nearest}, the nearest` : "",
      "Room": line.state === "Waiting" ? element("span", { id: "room" }, roomText(room)) : "",
      "Asks for": answer.roles.map((role) => `${role.name}: ${role.count}${role.asks && ` × ${role.asks}`}`).join("; "),
      "Tenant": line.tenant && `${line.tenant}, priority ${line.priority}`,
      "Domain": line.domain && `${line.level} ${line.domain}`,
      "Bandwidth": line.bandwidthMbS ? `${Math.round(line.bandwidthMbS / 1000)} GB/s predicted${line.linksAssumed ? " (links assumed)" : ""}` : "",
      "Decision": answer.decisionId,
    }),
    ...section("Kept for it", answer.kept, ["Node", "Free at", "Used by"], (node) => [nodeLink(node.node), node.freeAt, links(node.usedBy)]),
    ...section("Devices", answer.members.filter((member) => member.node), ["Rank", "Pod", "Node", "Devices"], (member) => [`${member.rank}`, member.pod, nodeLink(member.node), member.devices.map((device) => device.device).join(" ")]),
    ...section("Why not there", isOverQuota ? [] : answer.passedOver, ["Domain", "Why"], (domain) => [`${domain.level} ${domain.domain}`, domain.why]),
    ...section("Compared, lower is better", answer.compared.filter((domain) => domain.terms.length), ["Domain", "Score"], (domain) => [`${domain.level} ${domain.domain}`, domain.terms.map((term) => `${term.name} ${term.value}`).join(", ")]),
    ...section("What happened", answer.history.toReversed(), ["When", "What", "Why"], (entry) => [when(entry.at), entry.what, [entry.text, entry.because && element("div", { class: "quiet" }, `because: ${entry.because}`)].filter(Boolean)]),
  ];
}

function roomText(room) {
  if (!room) return "searching";
  if (!room.clearing) return room.text;
  const victims = room.clearing.gangs.map((victim) => [gangLink(victim.gang), ` (${count(victim.gpus, "GPU")}, priority ${victim.priority})`]);
  return [room.clearing.allowed ? "Muster would evict for it: " : "it would start without: ", ...joined(victims)];
}

/** Return one node: its devices, who has them, and how they are linked. */
export function node(answer) {
  const { use } = answer;
  const isLinked = answer.links.length > 0;
  return [
    element("h2", {}, `Node ${answer.name}`),
    element("p", { class: "answer" }, answer.closed ? `Nothing new can start here: ${answer.closed}` : `${use.free} of ${count(use.gpus, "GPU")} free`),
    facts({
      "Domain": answer.domain,
      "Machine": answer.machine,
      "GPU driver": answer.driverVersion,
      "CPU free": `${use.cpuFreeMilli / 1000} of ${use.cpuMilli / 1000}`,
      "Memory free": `${Math.round(use.memoryFreeMib / 1024)} of ${Math.round(use.memoryMib / 1024)} GiB`,
      "Gangs": links(use.gangs),
    }),
    ...section("Devices", answer.devices, ["Device", "Model", "Health", "Given out", "Memory in use", "Gangs"], (device) => [
      device.name,
      `${device.model}, ${Math.round(device.memoryMib / 1024)} GiB`,
      device.held ? `healthy, ${device.held}` : device.taints.join(", ") || (device.failed ? "failed" : "healthy"),
      (device.failed || device.held) && !device.gangs.length ? "" : `${Math.round((1000 - device.freeMilli) / 10)} %`,
      device.memoryUsedMib === null ? "not known" : `${Math.round(device.memoryUsedMib / 1024)} GiB`,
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
