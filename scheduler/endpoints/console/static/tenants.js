// What tenants use of their quotas, and the key to the map's colours.

import * as colours from "./colours.js";
import { address, count, element, gangLink, state, table } from "./elements.js";

const LONGEST = 3; // quotas that a bar can show
const IN_KEY = 6;

const gpus = (milli) => Math.round(milli / 10) / 100;

/** Return how many quotas the bars are long, so that the quota ends at the same place in all of them. */
const scaleOf = (tenants) => Math.min(LONGEST, Math.max(1, ...tenants.map((each) => (each.quota ? gpus(each.gpuMilli) / each.quota : 0))));

/** Return a tenant's use in words. */
export function use({ gpuMilli, quota }) {
  if (quota === null) return count(gpus(gpuMilli), "GPU");
  const borrowed = gpus(gpuMilli - quota * 1000);
  return `${gpus(gpuMilli)} of ${quota}${borrowed > 0 ? `, ${borrowed} borrowed` : ""}`;
}

/** Return a frame as long as the quota, filled by the use. What is borrowed continues beyond it, paler. */
function bar(tenant, scale) {
  const used = gpus(tenant.gpuMilli);
  const share = tenant.quota ? used / tenant.quota : 0;
  const part = (name, from, length) => {
    const made = element("i", { class: name });
    Object.assign(made.style, { left: `${(100 * from) / scale}%`, width: `${(100 * length) / scale}%` });
    return made;
  };
  const borrowed = tenant.quota ? [1, Math.min(share, scale) - 1] : [0, used ? scale : 0];
  return element(
    "span",
    { class: "bar", role: "img", "aria-label": use(tenant) },
    tenant.quota ? [colours.paint(part("used", 0, Math.min(1, share)), tenant.tenant), part("quota", 0, 1)] : null,
    borrowed[1] > 0 ? colours.paint(part("borrowed", ...borrowed), tenant.tenant, 0.45) : null,
  );
}

function name({ tenant }) {
  return element("span", { class: "tenant" }, colours.paint(element("i"), tenant), element("a", { href: address("tenant", tenant) }, tenant || "(none)"));
}

const stop = (tenant) => (tenant.stopped ? [" ", state("Stopped")] : []);

export function list({ tenants }) {
  if (!tenants.length) return element("p", { class: "quiet" }, "No gangs are running or waiting.");
  const [hasQuotas, scale] = [tenants.some((each) => each.quota !== null), scaleOf(tenants)];
  const heads = ["Tenant", ...(hasQuotas ? ["Use of the quota", "GPUs", "Borrowing limit"] : ["GPUs"]), "Running", "Waiting"];
  const cells = (each) => (hasQuotas ? [bar(each, scale), use(each), `${each.borrow}`] : [`${gpus(each.gpuMilli)}`]);
  return table(heads, tenants.map((each) => [[name(each), stop(each)], ...cells(each), `${each.running}`, `${each.waiting}`]));
}

/** Return the key to a map that is coloured by workload: the largest of `Fleet.workloads`. */
export function workloadKey(workloads) {
  const row = ({ gang, workload, tenant, gpus: used }) => {
    const named = element("span", { class: "tenant" }, colours.paint(element("i"), workload, 1, "workload"), gangLink(gang));
    return element("li", {}, named, element("span", { class: "quiet" }, tenant), element("span", {}, count(used, "GPU")));
  };
  return [workloads.slice(0, IN_KEY).map(row), rest(workloads)];
}

const rest = (all) => (all.length > IN_KEY ? element("li", { class: "quiet" }, `and ${all.length - IN_KEY} more`) : null);

/** Return the key to the map's colours: the tenants that use most. */
export function key({ tenants }) {
  const largest = new Set(tenants.toSorted((a, b) => b.gpuMilli - a.gpuMilli).slice(0, IN_KEY));
  const shown = tenants.filter((each) => largest.has(each));
  const scale = scaleOf(shown);
  const rows = shown.map((each) => element("li", {}, name(each), each.quota === null ? element("span") : bar(each, scale), element("span", {}, use(each), stop(each))));
  return [rows, rest(tenants)];
}
