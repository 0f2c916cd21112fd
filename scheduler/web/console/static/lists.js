// The lists beside the map: waiting and running gangs, tenants, decisions, finished gangs, reservations and capacity.

import { address, age, count, element, facts, gangLink, nodeLink, place, state, table, when } from "./elements.js";

const gangAddress = (gang) => address("gang", gang.namespace, gang.kind, gang.name);

const title = (gang) => element("a", { href: gangAddress(gang) }, `${gang.namespace}/${gang.owner || gang.name}`);

function entries(items, empty) {
  return items.length ? element("ul", { class: "entries" }, items.map((item) => element("li", {}, item))) : element("p", { class: "quiet" }, empty);
}

/** Return for how many equal gangs an entry of the waiting ones stands. */
const replicas = (news, gang) => news.replicas[`${gang.namespace}/${gang.name}`] ?? 1;

const total = (news, gangs) => gangs.reduce((sum, gang) => sum + replicas(news, gang), 0);

function waitingTitle(news, gang) {
  const copies = replicas(news, gang);
  if (gang.kind === "Annotated" && copies === 1) return title(gang);
  return element("a", { href: gangAddress(gang) }, gang.workload, copies > 1 ? ` × ${copies}` : "");
}

function freeGpus({ freeGpus: parts }) {
  if (!parts.length) return null;
  const gpus = parts.reduce((sum, part) => sum + part.gpus, 0);
  const head = element("h3", {}, `Why ${count(gpus, "GPU")} ${gpus === 1 ? "is" : "are"} not allocated`);
  return element("div", { id: "free" }, head, table(["GPUs", "Cause"], parts.map((part) => [`${part.gpus}`, part.text])));
}

function waiting(news) {
  const more = news.totalWaiting - total(news, news.waiting);
  return [
    news.totalWaiting ? freeGpus(news) : null,
    entries(
      news.waiting.map((gang) => [
        element("div", { class: "row" }, waitingTitle(news, gang), state(gang.state), element("span", { class: "quiet" }, gang.since && `for ${age(gang.since)}`)),
        element("div", {}, gang.why),
        element("div", { class: "quiet" }, [gang.starts?.text, count(gang.gpus * replicas(news, gang), "GPU"), gang.tenant && `tenant ${gang.tenant}`].filter(Boolean).join(" · ")),
      ]),
      "No gangs are waiting.",
    ),
    more > 0 ? element("p", { class: "quiet" }, `${count(more, "more gang")} further back in the queue.`) : null,
  ];
}

function running(news) {
  const more = news.totalRunning - news.running.length;
  return [
    entries(
      news.running.map((gang) => [
        element("div", { class: "row" }, gangLink(gang.gang), element("span", { class: "quiet" }, gang.tenant && `tenant ${gang.tenant}`)),
        element("div", {}, `${count(gang.pods, "pod")} with ${count(gang.gpus, "GPU")} on `, gang.level === "node" ? nodeLink(gang.domain) : [count(gang.nodes, "node"), gang.domain && ` in ${place(gang.level, gang.domain)}`]),
        gang.message && element("div", { class: "quiet" }, gang.message),
      ]),
      "No gangs are running.",
    ),
    more > 0 ? element("p", { class: "quiet" }, `${count(more, "smaller gang")} not listed. Use the search to find one.`) : null,
  ];
}

function tenants(news) {
  const hasQuotas = news.tenants.some((tenant) => tenant.quota !== null);
  const rows = news.tenants.map((tenant) => {
    const used = tenant.gpuMilli / 1000;
    const most = hasQuotas ? tenant.quota + tenant.borrow : 0;
    const quota = `${tenant.quota}${tenant.borrow ? ` + ${tenant.borrow}` : ""}`;
    const bar = most ? element("meter", { min: 0, max: most, high: tenant.quota, value: used, title: `${used} of ${quota} GPUs` }) : "";
    const cells = [element("a", { href: address("tenant", tenant.tenant) }, tenant.tenant || "(none)"), `${used}`, `${tenant.running}`, `${tenant.waiting}`];
    return hasQuotas ? [...cells, quota, bar] : cells;
  });
  const heads = ["Tenant", "GPUs", "Running", "Waiting", ...(hasQuotas ? ["Quota + borrowing limit", "Used"] : [])];
  return rows.length ? table(heads, rows) : element("p", { class: "quiet" }, "No gangs are running or waiting.");
}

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
  Released: "was ungated",
  RolledBack: "was rolled back",
};

function decisions(news) {
  return entries(
    news.decisions.map((decision) => [
      element("div", { class: "row" }, gangLink(`${decision.namespace}/${decision.name}`), HAPPENED[decision.what] ?? decision.what, when(decision.at)),
      element("div", {}, decision.text),
      decision.because && element("div", { class: "quiet" }, `Trigger: ${decision.because}`),
    ]),
    "No decisions since this replica became the leader.",
  );
}

function ended(news) {
  return entries(
    news.ended.map((gang) => [
      element("div", { class: "row" }, title(gang), when(gang.at)),
      element("div", {}, gang.text),
      element("div", { class: "quiet" }, [gang.gpus && count(gang.gpus, "GPU"), gang.tenant && `tenant ${gang.tenant}`].filter(Boolean).join(" · ")),
    ]),
    "No gangs have finished yet.",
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
    freeGpus(news),
    facts({
      "GPUs": `${news.devices.gpus}`,
      "Free": `${news.devices.free}`,
      "In use": `${news.devices.whole} whole, ${news.devices.shared} shared, ${news.devices.partitioned} partitioned`,
      "Used by pods without a gang": `${news.devices.others}`,
      "Held by the device plugin": `${news.devices.heldByPlugin || ""}`,
      "Held by another driver": `${news.devices.heldByDriver || ""}`,
      "Failed": `${news.devices.failed}`,
      "Free on unschedulable nodes": `${news.devices.closed}`,
    }),
    element("h3", {}, "Fragmentation"),
    table(["GPUs per pod", "Free GPUs that such pods can't use", "Share of free GPUs"], fragments),
    news.leftOut.length ? element("h3", {}, "Nodes that Muster cannot use") : null,
    news.leftOut.length ? table(["Node", "Reason"], news.leftOut.map((node) => [node.node, node.why])) : null,
  ];
}

/** Each list with its title and what it counts. */
export const LISTS = {
  waiting: { title: "Waiting", write: waiting, size: (news) => news.totalWaiting },
  running: { title: "Running", write: running, size: (news) => news.totalRunning },
  tenants: { title: "Tenants", write: tenants, size: (news) => news.tenants.length },
  decisions: { title: "Decisions", write: decisions },
  ended: { title: "Finished", write: ended, size: (news) => news.ended.length },
  calendar: { title: "Reservations", write: calendar, size: (news) => news.reservations.length },
  fleet: { title: "Capacity", write: fleet },
};

/** Return what a tenant has and waits for. */
export function tenant(name, news, fleet) {
  const own = news.tenants.find((each) => each.tenant === name);
  const running = fleet.running().filter((gang) => gang.tenant === name);
  const lines = news.waiting.filter((gang) => gang.tenant === name);
  const more = news.totalWaiting > total(news, news.waiting) ? Math.max(0, (own?.waiting ?? 0) - total(news, lines)) : 0;
  return [
    element("h2", {}, `Tenant ${name}`),
    own ? facts({ "GPUs": `${own.gpuMilli / 1000}`, "Quota": own.quota === null ? "not set" : `${own.quota}, and up to ${own.borrow} borrowed` }) : element("p", {}, "This tenant has no gangs."),
    element("h3", {}, "Waiting"),
    lines.length || !more ? entries(lines.map((gang) => [waitingTitle(news, gang), element("div", {}, gang.why)]), "None.") : null,
    more ? element("p", { class: "quiet" }, `${more} more, further back in the queue.`) : null,
    element("h3", {}, "Running"),
    entries(running.map((gang) => gangLink(gang.gang)), "None."),
  ];
}
