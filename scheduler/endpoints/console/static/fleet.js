// What is known of the fleet: the scheduler's map, kept up to date from what it says has changed.

import * as names from "./names.js";

export const FREE = 0;
export const SHARED = -1;
export const OTHERS = -2;
export const HIDDEN = -3;
export const HELD_BY_PLUGIN = -4;
export const HELD_BY_DRIVER = -5;
export const TERMINATING = -6;

export class Fleet {
  constructor() {
    this.version = "";
    this.domains = [];
    this.machines = [];
    this.nodes = [];
    this.gangs = new Map();
    this.withheld = new Map(); // why the free GPUs of a node are not available, by its name
  }

  /** Take the split of the free GPUs; return whether other nodes are reserved or excluded than before. */
  takeFree(parts) {
    const before = this.withheld;
    this.withheld = new Map(parts.flatMap(({ nodes, text }) => nodes.map((name) => [name, text])));
    return before.size !== this.withheld.size || [...before.keys()].some((name) => !this.withheld.has(name));
  }

  /** Take an answer; return whether anything has changed, and whether it is another fleet. */
  take(map) {
    const isNew = map.whole;
    if (isNew) {
      this.domains = map.domains;
      this.machines = map.machines;
      this.gangs = new Map();
      this.nodes = map.names.map((name, at) => ({ name, machine: map.machines[map.kinds[at]], open: true, failed: 0, owners: [], memory: [] }));
    }
    this.version = map.version;
    for (const { number, gang, tenant, name } of map.gangs) {
      names.learn({ [gang]: name });
      this.gangs.set(number, { gang, tenant, workload: names.inFull(gang) });
    }
    for (const [at, open, failed, owners] of map.nodes) Object.assign(this.nodes[at], { open, failed, owners });
    return { isNew, isChanged: isNew || map.nodes.length > 0 };
  }

  /** Take how much memory of each GPU is in use, in per cent; -1 where it is not known. */
  takeMemory(shares) {
    this.nodes.forEach((node, at) => Object.assign(node, { memory: shares[at] ?? [] }));
  }

  /** Return in words who has a GPU. */
  owner(node, gpu) {
    if ((node.failed >> gpu) & 1) return "failed or tainted";
    const owner = node.owners[gpu];
    if (owner === FREE) return this.withheld.get(node.name) ?? (node.open ? "free" : "on an excluded node");
    if (owner === SHARED) return "shared by several gangs";
    if (owner === OTHERS) return "used by a pod without a gang";
    if (owner === HIDDEN) return "used by another tenant";
    if (owner === HELD_BY_PLUGIN) return "held by the device plugin";
    if (owner === HELD_BY_DRIVER) return "held by another driver";
    if (owner === TERMINATING) return "held by a terminating pod";
    const gang = this.gangs.get(owner);
    return gang ? `${gang.workload}${gang.tenant && `, tenant ${gang.tenant}`}` : "used by a gang";
  }

  /** Return the workloads on the map, the largest first, each with one of its gangs and its number of GPUs. */
  workloads() {
    const found = new Map();
    for (const owner of this.nodes.flatMap((node) => node.owners)) {
      const gang = this.gangs.get(owner);
      if (gang) found.set(gang.workload, { ...gang, gpus: (found.get(gang.workload)?.gpus ?? 0) + 1 });
    }
    return [...found.values()].sort((a, b) => b.gpus - a.gpus);
  }

  /** Return the keys of the gangs that hold devices, and of which tenant they are. */
  running() {
    const numbers = new Set(this.nodes.flatMap((node) => node.owners));
    return [...this.gangs].filter(([number]) => numbers.has(number)).map(([, gang]) => gang);
  }
}
