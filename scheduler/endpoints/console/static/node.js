// One node in full.

import { count, element, facts, gangLink, section, table } from "./elements.js";
import * as topology from "./topology.js";

const gib = (mib) => `${Math.round(mib / 1024)} GiB`;

/** Return a node: its devices, who has them, and how they are linked. `withheld` is why its free GPUs are not available. */
export function node(answer, withheld, colourOf) {
  const { use, tree, devices } = answer;
  const idle = (answer.closed && "idle") || (withheld && "reserved") || "free";
  const holders = new Map(tree.sockets.flatMap((socket) => socket.branches.flatMap((branch) => branch.devices.map((device) => [device.name, device.holders]))));
  const notesOf = ({ failed, held, freeMilli }) => ({ failed, note: held || (freeMilli < 1000 ? "in use" : idle), rest: freeMilli % 1000 ? `${freeMilli / 10} % ${idle}` : "" });
  const notes = new Map(devices.map((device) => [device.name, notesOf(device)]));
  const marked = [...holders.values()].flat().find((each) => each.selected);
  const speeds = [...new Set(answer.links.map((link) => Math.round(link.gbps)))].sort((a, b) => a - b);
  return [
    element("h2", {}, `Node ${answer.name}`),
    element("p", { class: "answer" }, answer.closed ? `Unschedulable: ${withheld ?? answer.closed}` : `${use.free + use.inMaintenance} of ${count(use.gpus, "GPU")} ${withheld ?? (use.inMaintenance ? "in maintenance" : "free")}`),
    facts({
      "Health": answer.health && `The node ${answer.health}.`,
      "Domain": answer.domain,
      "Machine model": answer.machine,
      "GPUs": [...new Set(devices.map((device) => `${device.model.replace(`${device.name}:`, "")}, ${gib(device.memoryMib)}`))].join("; "),
      "NVLink": speeds.length ? `${speeds.join(" or ")} GB/s between two GPUs, in each direction` : "",
      "GPU driver": answer.driverVersion,
      "CPU free": `${use.cpuFreeMilli / 1000} of ${use.cpuMilli / 1000}`,
      "Memory free": `${Math.round(use.memoryFreeMib / 1024)} of ${gib(use.memoryMib)}`,
      "Failed GPUs": answer.kubeletChooses && use.failed ? `${use.failed}` : "",
    }),
    ...(answer.kubeletChooses ? workloads(tree.unlocated) : []),
    element("h3", {}, "Topology", marked?.gang && [", with the devices of ", gangLink(marked.gang), " marked"]),
    topology.draw(tree, colourOf, notes),
    ...(answer.kubeletChooses ? [] : health(answer, holders)),
    ...(speeds.length > 1 && !answer.kubeletChooses ? matrix(answer) : []),
  ];
}

/** Return who has GPUs of a device plugin. Each holder stands for one GPU. */
function workloads(holders) {
  const groups = [...Map.groupBy(holders, ({ gang, namespace, pod }) => gang || `${namespace} ${pod}`).values()];
  return section("Workloads", groups, ["Workload", "Namespace", "GPUs"], (own) => [topology.holderName(own[0]), own[0].namespace, `${own.length}`]);
}

function health(answer, holders) {
  const allocated = ({ name, freeMilli }) => {
    const partitions = new Set(holders.get(name).map((each) => each.partition).filter(Boolean)).size;
    return partitions ? count(partitions, "MIG partition") : `${Math.round((1000 - freeMilli) / 10)} %`;
  };
  const sound = (answer.closed && "node excluded") || (answer.health && "node suspect") || "healthy";
  return section("Health and use", answer.devices, ["GPU", "Health", "Allocated", "Memory in use"], (device) => [
    device.name,
    device.held ? `healthy, ${device.held}` : device.taints.join(", ") || (device.failed ? "failed" : sound),
    (device.failed || device.held) && !device.gangs.length ? "" : allocated(device),
    device.memoryUsedMib === null ? "unknown" : gib(device.memoryUsedMib),
  ]);
}

function matrix({ devices, links }) {
  const speeds = devices.map(() => devices.map(() => ""));
  for (const { a, b, gbps } of links) speeds[a][b] = speeds[b][a] = `${Math.round(gbps)}`;
  return [element("h3", {}, "NVLink, in GB/s"), table(["", ...devices.map((device) => device.name)], devices.map((device, at) => [device.name, ...speeds[at]]))];
}
