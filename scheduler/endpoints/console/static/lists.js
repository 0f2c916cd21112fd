// The lists beside the map: waiting and running gangs, tenants, decisions, finished gangs, reservations and capacity.

import { count, element, facts, gangLink, nodeLink, state, table, when } from "./elements.js";
import * as names from "./names.js";
import { elastic, queue, rows, total } from "./queue.js";
import * as tenants from "./tenants.js";

function entries(items, empty) {
  return items.length ? element("ul", { class: "entries" }, items.map((item) => element("li", {}, item))) : element("p", { class: "quiet" }, empty);
}

function freeGpus({ freeGpus: parts }) {
  if (!parts.length) return null;
  const gpus = parts.reduce((sum, part) => sum + part.gpus, 0);
  const head = element("h3", {}, `Why ${count(gpus, "GPU")} ${gpus === 1 ? "is" : "are"} not allocated`);
  return element("div", { id: "free" }, head, table(["GPUs", "Cause"], parts.map((part) => [`${part.gpus}`, part.text])));
}

function waiting(news) {
  const listed = rows(news);
  const more = news.totalWaiting - total(listed);
  return [
    listed.length ? queue(listed) : element("p", { class: "quiet" }, "No gangs are waiting."),
    more > 0 ? element("p", { class: "quiet" }, `${count(more, "more gang")} further back in the queue.`) : null,
    news.totalWaiting ? freeGpus(news) : null,
  ];
}

const HEADINGS = { "GPUS": "GPUs", "GPU-HOURS": "GPU-hours" };

/** Return a table whose headings and cells come from the code of `kubectl muster`. Like the queue, it omits redundant namespaces. */
function printed(name, empty, { table: answer }) {
  if (answer?.name !== name) return element("p", { class: "quiet" }, "Loading…");
  const hasNamespaces = answer.rows.some(({ cells }) => cells.NAMESPACE !== cells.TENANT);
  const heads = Object.keys(answer.rows[0]?.cells ?? {}).filter((head) => head !== "NAMESPACE" || hasNamespaces);
  const cell = ({ gang, cells }, head) => (head === "WORKLOAD" ? element("span", { class: "workload", title: cells[head] }, gangLink(gang, elastic(cells[head]))) : cells[head] || "-");
  const lines = answer.rows.map((row) => heads.map((head) => cell(row, head)));
  return [
    lines.length ? element("div", { class: "queue" }, table(heads.map((head) => HEADINGS[head] ?? head[0] + head.slice(1).toLowerCase()), lines)) : element("p", { class: "quiet" }, empty),
    answer.note && element("p", { class: "quiet" }, answer.note),
  ];
}

const running = (news) => printed("running", "No gangs are running.", news);
const ended = (news) => printed("finished", "No jobs have finished yet.", news);

const HAPPENED = {
  Start: "started",
  Refill: "got more pods",
  Wait: "is waiting",
  Reject: "was rejected",
  Evict: "was evicted",
  Expire: "lost its reservation",
  Notice: "got notice of eviction",
  NoticeWithdrawn: "keeps running",
  Conflict: "has a device conflict",
  EvictPods: "lost pods",
  Ended: "ended",
  Released: "was ungated",
  RolledBack: "was rolled back",
};

function decisions(news) {
  return entries(
    news.decisions.map((decision) => [
      element("div", { class: "row" }, gangLink(`${decision.namespace}/${decision.name}`), HAPPENED[decision.what] ?? decision.what, element("span", { class: "quiet" }, `in namespace ${decision.namespace},`), when(decision.at)),
      element("div", {}, decision.text),
      decision.because && element("div", { class: "quiet" }, `Trigger: ${decision.because}`),
    ]),
    "No decisions since this replica became the leader.",
  );
}

const NAMED_NODES = 8;

function calendar(news) {
  const local = (time) => element("time", { datetime: time, title: time }, new Date(time).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "long" }));
  return entries(
    news.reservations.map((each) => [
      element("div", { class: "row" }, element("strong", {}, each.name), state(each.phase), element("span", { class: "quiet" }, each.tenant ? `for tenant ${each.tenant}` : "for maintenance")),
      element("div", {}, local(each.start), " to ", local(each.end)),
      each.message && element("div", {}, each.message),
      each.nodes.length ? element("div", { class: "quiet" }, `${count(each.gpus, "GPU")} on ${count(each.nodes.length, "node")}:`, each.nodes.slice(0, NAMED_NODES).map((node) => [" ", nodeLink(node)]), each.nodes.length > NAMED_NODES ? " …" : "") : null,
    ]),
    "No nodes are reserved.",
  );
}

function fleet(news) {
  const fragments = news.fragmentation.map((part) => [`${part.size}`, `${part.unusable}`, `${Math.round(part.share * 100)} %`]);
  return [
    facts({
      "GPUs": `${news.devices.gpus}`,
      "Free": `${news.devices.free}`,
      "In use": `${news.devices.whole} whole, ${news.devices.shared} shared, ${news.devices.partitioned} partitioned${news.devices.others ? `; pods without a gang and terminating pods hold ${news.devices.others} of these` : ""}`,
      "Held by the device plugin": `${news.devices.heldByPlugin || ""}`,
      "Held by another driver": `${news.devices.heldByDriver || ""}`,
      "Failed": `${news.devices.failed}`,
      "Idle on excluded nodes": `${news.devices.closed}`,
      "Idle in maintenance": `${news.devices.inMaintenance}`,
    }),
    freeGpus(news),
    element("h3", {}, "Fragmentation"),
    table(["GPUs per pod", "Free GPUs that such pods cannot use", "Share of free GPUs"], fragments),
    news.leftOut.length ? element("h3", {}, "Nodes that Muster cannot use") : null,
    news.leftOut.length ? table(["Node", "Reason"], news.leftOut.map((node) => [node.node, node.why])) : null,
  ];
}

/** Each list with its title, what it counts, and the table that it needs in the overview. */
export const LISTS = {
  waiting: { title: "Waiting", write: waiting, size: (news) => Math.max(news.totalWaiting, total(rows(news))) },
  running: { title: "Running", write: running, table: "running", size: (news) => news.totalRunning },
  tenants: { title: "Tenants", write: tenants.list, size: (news) => news.tenants.length },
  decisions: { title: "Decisions", write: decisions },
  finished: { title: "Finished", write: ended, table: "finished" },
  reservations: { title: "Reservations", write: calendar, size: (news) => news.reservations.length },
  capacity: { title: "Capacity", write: fleet },
};

/** Return what a tenant has and waits for. */
export function tenant(name, news, fleet) {
  const own = news.tenants.find((each) => each.tenant === name);
  if (!own) {
    const why = news.restricted ? "Your token shows no tenant of this name. It shows only the tenants of the namespaces that you may read." : "No tenant of this name has a quota or a gang.";
    return [element("h2", {}, `Tenant ${name}`), element("p", { class: "answer" }, why)];
  }
  const keys = [...news.running, ...fleet.running()].filter((gang) => gang.tenant === name).map(({ gang }) => gang);
  const running = new Map(keys.map((key) => [names.inFull(key), key]));
  const lines = rows(news).filter((row) => row.tenant === name);
  const more = news.totalWaiting > total(rows(news)) ? Math.max(0, own.waiting - total(lines)) : 0;
  return [
    element("h2", {}, `Tenant ${name}`),
    facts({ "GPUs": tenants.use(own), "New starts": own.stopped ? "stopped by an administrator" : "", "Quota": own.quota === null ? "not set" : `${own.quota}, and up to ${own.borrow} borrowed` }),
    element("h3", {}, "Waiting"),
    lines.length ? queue(lines) : null,
    lines.length || more ? null : element("p", { class: "quiet" }, "None."),
    more ? element("p", { class: "quiet" }, `${more} more, further back in the queue.`) : null,
    element("h3", {}, "Running"),
    entries([...running.values()].map((key) => gangLink(key)), "None."),
  ];
}
