// One gang in full.

import { age, count, element, facts, gangLink, gangLinks, joined, nodeLink, place, section, state, when } from "./elements.js";
import * as names from "./names.js";
import * as topology from "./topology.js";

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
export function gang(answer, room, colourOf) {
  const { gang: line, refusal } = answer;
  const isOverQuota = refusal?.reason === "TenantQuotaExceeded"; // then no domain is to blame
  const waits = ["Waiting", "Rejected", "Incomplete"].includes(line.state);
  const key = `${line.namespace}/${line.name}`;
  const evicted = eviction(answer);
  const terminating = evicted && !line.domain ? answer.members.filter((member) => member.node).length : 0;
  const lack = terminating ? null : nearest(answer); // its own GPUs are not free yet
  return [
    element("div", { class: "row" }, element("h2", {}, names.of(key)), state(line.state), element("span", { class: "quiet" }, line.since && line.state !== "Ended" ? `for ${age(line.since)}, ` : "", `in namespace ${line.namespace}`)),
    evicted && element("p", { class: "answer", id: "evicted" }, `Evicted ${age(evicted.at)} ago: ${evicted.text}.`),
    evicted && line.state === "Ended" ? null : element("p", { class: "answer", id: "why" }, why(answer)),
    line.furtherCauses.length ? element("ul", { class: "causes", "aria-label": "Further causes" }, line.furtherCauses.map((cause) => element("li", {}, cause))) : null,
    facts({
      "Position": answer.queue && `${answer.queue.position} of ${answer.queue.total} in the cluster's queue`,
      "Estimated start": waits && line.state !== "Rejected" ? line.starts?.text || "unknown" : "",
      "Needs": lack && `${lack.amount} in ${place("", lack.name)}`,
      "Blocked by": line.state === "Waiting" ? element("span", { id: "room" }, roomText(room)) : "",
      "Pods": line.state === "Ended" ? "" : `${line.placed} of ${line.wanted} placed${terminating ? `, ${terminating} terminating` : ""}`,
      "Requests": answer.roles.map((role) => `${count(role.count, "pod")}${role.name === "pods" ? "" : ` of role ${role.name}`}${role.asks && `, ${role.count > 1 ? "each " : ""}with ${role.asks}`}`).join("; "),
      "Unit of serving": line.unit && `${line.unit} (role: ${line.unitRole})`,
      "Tenant": line.tenant && `${line.tenant}, priority ${line.priority}`,
      "Domain": line.domain && place(line.level, line.domain),
      "Next best": answer.compared.slice(1).filter((each) => each.terms.length).map((each) => place(each.level, each.domain)).join(", "),
      "Bandwidth": line.bandwidthMbS ? `${Math.round(line.bandwidthMbS / 1000)} GB/s predicted${line.linksAssumed ? " (links assumed)" : ""}` : "",
      "Decision ID": answer.decisionId,
    }),
    ...connections(answer, key, colourOf),
    ...section("Reserved nodes", answer.kept, ["Node", "Free at", "Used by"], (node) => [nodeLink(node.node), node.freeAt, gangLinks(node.usedBy)]),
    ...section("Devices", answer.members.filter((member) => member.node && !terminating), ["Rank", "Pod", "Node", "Devices"], (member) => [`${member.rank}`, unbroken(member.pod), unbroken(nodeLink(member.node, key)), member.devices.map(({ device }) => [unbroken(device), " "])]),
    ...section("Rejected domains", isOverQuota ? [] : answer.passedOver, ["Domain", "Reason"], (domain) => [place(domain.level, domain.domain), domain.why]),
    ...section("History", answer.history.toReversed(), ["Time", "Decision", "Message"], (entry) => [when(entry.at), entry.what, [entry.text, entry.because && element("div", { class: "quiet" }, `Trigger: ${entry.because}`)].filter(Boolean)]),
  ];
}

/** Return the eviction after which a gang has not started again, or null. */
function eviction({ gang: line, history }) {
  const last = history.findLast(({ what }) => ["Start", "Evict", "Ended"].includes(what));
  return last?.what === "Evict" && line.state !== "Running" ? last : null;
}

function why({ gang: line, refusal, history }) {
  const end = line.state === "Ended" && history.findLast(({ what }) => what === "Ended");
  if (end) return `Ended ${age(end.at)} ago: ${end.text}.`;
  return (line.cause ? `${line.reason}: ${[line.cause, line.remedy].filter(Boolean).join("; ")}` : line.why) || refusal?.text || "Its devices are allocated.";
}

/** Return how a gang's devices are connected, in words, and a drawing of one node for each way. */
function connections({ links, nodeTrees, gang: line }, key, colourOf) {
  if (!links) return [];
  return [
    element("h3", {}, "How its devices are connected"),
    element("div", { id: "links" }, [links.text, ...links.comparison].map((text, at) => element("p", { class: at ? links.quality : "answer" }, `${text[0].toUpperCase()}${text.slice(1)}.`))),
    nodeTrees.map((tree) => [element("p", { class: "on-node" }, "Node ", nodeLink(tree.node, key)), topology.draw(tree, colourOf)]),
    line.nodes > nodeTrees.length ? element("p", { class: "quiet" }, `It runs on ${line.nodes} nodes. To see another one, click its name under Devices.`) : null,
  ];
}

const unbroken = (name) => element("span", { class: "unbroken" }, name);

function roomText(room) {
  if (!room) return "searching…";
  if (!room.clearing) return room.text;
  const victims = room.clearing.gangs.map((victim) => [gangLink(victim.gang), ` (${count(victim.gpus, "GPU")}, priority ${victim.priority})`]);
  return [joined(victims), room.clearing.allowed ? "; Muster would preempt these pods" : ""];
}

