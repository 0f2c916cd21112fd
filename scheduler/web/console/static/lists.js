// The lists beside the map: who waits, who has how much, what was decided, what has ended.

import { address, age, count, element, facts, gangLink, nodeLink, state, table, when } from "./elements.js";

const gangAddress = (gang) => address("gang", gang.namespace, gang.kind, gang.name);

const title = (gang) => element("a", { href: gangAddress(gang) }, `${gang.namespace}/${gang.owner || gang.name}`);

function entries(items, empty) {
  return items.length ? element("ul", { class: "entries" }, items.map((item) => element("li", {}, item))) : element("p", { class: "quiet" }, empty);
}

function waiting(news) {
  const more = news.totalWaiting - news.waiting.length;
  return [
    entries(
      news.waiting.map((gang) => [
        element("div", { class: "row" }, title(gang), state(gang.state), element("span", { class: "quiet" }, gang.since && `for ${age(gang.since)}`)),
        element("div", {}, gang.why),
        element("div", { class: "quiet" }, [gang.starts?.text, count(gang.gpus, "GPU"), gang.tenant && `tenant ${gang.tenant}`].filter(Boolean).join(" · ")),
      ]),
      "Every gang has its devices.",
    ),
    more > 0 ? element("p", { class: "quiet" }, `${count(more, "more gang")} behind them.`) : null,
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
  const heads = ["Tenant", "GPUs", "Running", "Waiting", ...(hasQuotas ? ["Quota + borrows", "Used"] : [])];
  return rows.length ? table(heads, rows) : element("p", { class: "quiet" }, "No gang runs or waits.");
}

const HAPPENED = {
  Start: "started",
  Refill: "got more pods",
  Wait: "waits",
  Reject: "was rejected",
  Evict: "was evicted",
  Expire: "lost its reservation",
  Conflict: "shares devices",
  Released: "was released",
  RolledBack: "was rolled back",
};

function decisions(news) {
  return entries(
    news.decisions.map((decision) => [
      element("div", { class: "row" }, gangLink(`${decision.namespace}/${decision.name}`), HAPPENED[decision.what] ?? decision.what, when(decision.at)),
      element("div", {}, decision.text),
      decision.because && element("div", { class: "quiet" }, `because: ${decision.because}`),
    ]),
    "Nothing was decided since this replica leads.",
  );
}

function ended(news) {
  return entries(
    news.ended.map((gang) => [
      element("div", { class: "row" }, title(gang), when(gang.at)),
      element("div", {}, gang.text),
      element("div", { class: "quiet" }, [gang.gpus && count(gang.gpus, "GPU"), gang.tenant && `tenant ${gang.tenant}`].filter(Boolean).join(" · ")),
    ]),
    "No gang has ended yet.",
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
      "free": `${news.devices.free}`,
      "in use": `${news.devices.whole} whole, ${news.devices.shared} shared, ${news.devices.partitioned} partitioned`,
      "of these without a gang": `${news.devices.others}`,
      "held by the device plugin": `${news.devices.heldByPlugin || ""}`,
      "held by another driver": `${news.devices.heldByDriver || ""}`,
      "failed": `${news.devices.failed}`,
      "free on closed nodes": `${news.devices.closed}`,
    }),
    element("h3", {}, "Free GPUs that are left over"),
    table(["GPUs of a pod", "Left over", "Of the free ones"], fragments),
    news.leftOut.length ? element("h3", {}, "Nodes that can't be planned on") : null,
    news.leftOut.length ? table(["Node", "Why"], news.leftOut.map((node) => [node.node, node.why])) : null,
  ];
}

/** Each list with its title and what it counts. */
export const LISTS = {
  waiting: { title: "Waiting", write: waiting, size: (news) => news.totalWaiting },
  tenants: { title: "Tenants", write: tenants, size: (news) => news.tenants.length },
  decisions: { title: "Decisions", write: decisions },
  ended: { title: "Finished", write: ended, size: (news) => news.ended.length },
  calendar: { title: "Calendar", write: calendar, size: (news) => news.reservations.length },
  fleet: { title: "Use", write: fleet },
};

/** Return what a tenant has and waits for. */
export function tenant(name, news, fleet) {
  const own = news.tenants.find((each) => each.tenant === name);
  const running = fleet.running().filter((gang) => gang.tenant === name);
  const lines = news.waiting.filter((gang) => gang.tenant === name);
  const more = news.totalWaiting > news.waiting.length ? Math.max(0, (own?.waiting ?? 0) - lines.length) : 0;
  return [
    element("h2", {}, `Tenant ${name}`),
    own ? facts({ "GPUs": `${own.gpuMilli / 1000}`, "quota": own.quota === null ? "none is set" : `${own.quota}, and ${own.borrow} that others leave idle` }) : element("p", {}, "It has no gangs now."),
    element("h3", {}, "Waiting"),
    lines.length || !more ? entries(lines.map((gang) => [title(gang), element("div", {}, gang.why)]), "None.") : null,
    more ? element("p", { class: "quiet" }, `${more} more, further back in the queue.`) : null,
    element("h3", {}, "Running"),
    entries(running.map((gang) => gangLink(gang.gang)), "None."),
  ];
}
