// The queue, with the rows and columns of `kubectl muster queue`.

import * as clock from "./clock.js";
import { duration, element, gangAddress, table } from "./elements.js";

const NONE = "-";
const TAIL = 10; // characters at the end of a long name that are always shown

/** Return the rows. A standby has no queue, but knows which gangs wait. */
export function rows(news) {
  if (news.by.leads) return news.queue;
  const count = (gang) => news.replicas[`${gang.namespace}/${gang.name}`] ?? 1;
  return news.waiting.map((gang) => {
    const [kind, name] = news.names[`${gang.namespace}/${gang.name}`].split("/");
    return { ...gang, gang: gang.name, kind, name, reason: gang.state, count: count(gang) };
  });
}

export const nameOf = (row) => `${row.kind.toLowerCase()}/${row.name}`;

/** Return for how many gangs some rows stand. */
export const total = (some) => some.reduce((sum, row) => sum + row.count, 0);

const until = (time) => (Date.parse(time) - clock.now()) / 1000;

function start({ state, starts }) {
  if (state === "Rejected") return "never";
  if (!starts?.median || until(starts.latest) <= 0) return NONE;
  return element("span", { title: starts.text }, until(starts.median) < 60 ? "soon" : `~${duration(until(starts.median))}`);
}

function runTime({ runTime: time }) {
  return time?.seconds ? element("span", { title: time.text }, duration(time.seconds), time.source === "Guess" ? "?" : "") : NONE;
}

/** Return a name that loses its middle in a narrow column, since the jobs of a sweep differ at the end. */
export function elastic(name) {
  return name.length <= 3 * TAIL ? name : [element("span", {}, name.slice(0, -TAIL)), name.slice(-TAIL)];
}

function workload(row) {
  const href = gangAddress(`${row.namespace}/${row.gang}`);
  const name = nameOf(row);
  return element("span", { class: "workload" }, element("a", { href, title: `${name} in namespace ${row.namespace}` }, elastic(name)), row.count > 1 ? element("span", {}, `× ${row.count}`) : null);
}

function priority(row) {
  const isOwn = row.ownPriority === null || row.ownPriority === undefined;
  return isOwn ? `${row.priority}` : element("span", { title: `An administrator has changed it from ${row.ownPriority}.` }, `${row.priority}*`);
}

const COLUMNS = {
  "Pos": (row) => `${row.position ?? NONE}`,
  "Namespace": (row) => row.namespace,
  "Workload": workload,
  "Tenant": (row) => row.tenant || NONE,
  "Priority": priority,
  "GPUs": (row) => (row.gpus === null ? NONE : `${Math.round(row.gpus * 100) / 100}`),
  "Wait": (row) => (row.since ? duration(-until(row.since)) : NONE),
  "Run time": runTime,
  "Start": start,
  "Reason": (row) => element("span", { title: row.why }, row.reason),
};

/** Return the table. It has a column for the namespace only if that differs from the tenant. */
export function queue(some) {
  const heads = Object.keys(COLUMNS).filter((head) => head !== "Namespace" || some.some((row) => row.namespace !== row.tenant));
  return element("div", { class: "queue" }, table(heads, some.map((row) => heads.map((head) => COLUMNS[head](row)))));
}
