// Makes elements. Strings become text and never markup: they may be names that users have chosen.

import * as clock from "./clock.js";
import * as names from "./names.js";

/** Return an element; null and undefined are left out, both as attributes and as children. */
export function element(name, attributes = {}, ...children) {
  const made = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value !== null && value !== undefined) made.setAttribute(key, value);
  }
  made.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== ""));
  return made;
}

/** Return a list of facts; those without a value are left out. */
export function facts(entries) {
  const known = Object.entries(entries).filter(([, value]) => value !== "" && value !== null && value !== undefined);
  return element("dl", {}, known.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)]));
}

export function table(heads, rows) {
  const cells = (kind, row) => element("tr", {}, row.map((cell) => element(kind, {}, cell)));
  const body = element("tbody", {}, rows.map((row) => cells("td", row)));
  return element("div", { class: "wide" }, element("table", {}, element("thead", {}, cells("th", heads)), body));
}

export function state(name) {
  return element("span", { class: `state ${name}` }, name);
}

export const address = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;

export function gangAddress(key) {
  const [namespace, ...name] = key.split("/");
  return address("gang", namespace, "gang", name.join("/"));
}

/** Return a link to a gang by its key, `namespace/name`; text for one that the reader may not see. */
export function gangLink(key, text = names.of(key)) {
  if (!key.includes("/")) return element("span", {}, key);
  return element("a", { href: gangAddress(key), title: names.inFull(key) }, text);
}

/** Put elements in the place of others, unless they are the same. The focus and the scrolling of tables stay. */
export function replace(parent, children) {
  const fresh = element("div", {}, children);
  if (fresh.innerHTML === parent.innerHTML) return;
  const places = "a, button, [tabindex]";
  const focused = [...parent.querySelectorAll(places)].indexOf(document.activeElement);
  const offsets = [...parent.querySelectorAll(".wide")].map((table) => table.scrollLeft);
  parent.replaceChildren(...fresh.childNodes);
  parent.querySelectorAll(".wide").forEach((table, at) => table.scrollTo({ left: offsets[at] ?? 0 }));
  if (focused >= 0) parent.querySelectorAll(places)[focused]?.focus({ preventScroll: true });
}

export const part = (id) => document.getElementById(id);

/** Return a heading with a table, or nothing if there are no items. */
export const section = (title, items, heads, row) => (items.length ? [element("h3", {}, title), table(heads, items.map(row))] : []);

export const joined = (parts) => parts.flatMap((each, at) => (at ? [", ", each] : [each]));

export const gangLinks = (keys) => (keys.length ? element("span", {}, joined([...new Set(keys)].map((key) => gangLink(key)))) : "");

/** Return a domain with its level, as in "rack a/r1". */
export const place = (level, domain) => (domain === "cluster" ? "the cluster" : `${level} ${domain}`.trim());

/** Return a link to a node. With the key of a gang, the node is drawn with the devices of that gang marked. */
export const nodeLink = (name, key) => element("a", { href: key ? address("node", name, key) : address("node", name) }, name);

const UNITS = [[86_400, "d"], [3_600, "h"], [60, "min"]];

/** Return how long ago a time was, in one unit; no seconds, or each page would change all the time. */
export function age(time) {
  if (!time) return "";
  const seconds = (clock.now() - Date.parse(time)) / 1000;
  const [size, unit] = UNITS.find(([size]) => seconds >= size) ?? [];
  return size ? `${Math.floor(seconds / size)} ${unit}` : "less than 1 min";
}

/** Return a duration as kubectl writes it, but without seconds. */
export function duration(seconds) {
  const minutes = Math.floor(seconds / 60);
  const parts = [[Math.floor(minutes / 1440), "d"], [Math.floor(minutes / 60) % 24, "h"], [minutes % 60, "m"]];
  return parts.filter(([number]) => number > 0).slice(0, 2).flat().join("") || "<1m";
}

export const when = (time) => element("time", { datetime: time, title: time, class: "quiet" }, `${age(time)} ago`);

export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
