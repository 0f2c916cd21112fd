// Makes elements. Strings become text and never markup: they may be names that users have chosen.

import * as clock from "./clock.js";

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

/** Return a link to a gang by its key, `namespace/name`; text for one that the reader may not see. */
export function gangLink(key, text = key) {
  if (!key.includes("/")) return element("span", {}, text);
  const [namespace, ...name] = key.split("/");
  return element("a", { href: address("gang", namespace, "gang", name.join("/")) }, text);
}

/** Return a domain with its level, as in "rack a/r1". */
export const place = (level, domain) => (domain === "cluster" ? "the cluster" : `${level} ${domain}`.trim());

export const nodeLink = (name) => element("a", { href: address("node", name) }, name);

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
