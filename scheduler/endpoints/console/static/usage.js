// Plots the account of GPU-hours.

import { address, element, table } from "./elements.js";

const STATES = {
  used: "used",
  idle: "idle",
  lostToFailures: "lost to failures",
  lostToEvictions: "lost to evictions",
  reserved: "reserved",
  unavailable: "unavailable",
  free: "free",
  missing: "missing",
};
const TICKS = [0, 0.5, 1];
const TIME = { day: "numeric", month: "short", hour: "2-digit", minute: "2-digit", timeZone: "UTC" };
const RANGES = { "1d": "Day", "7d": "Week", "30d": "30 days" };

const figure = (hours) => (hours === null ? "n/a" : hours.toLocaleString("en", { maximumFractionDigits: 1 }));

function shape(name, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...children);
  return made;
}

/** Return stacked bars whose areas are GPU-hours, with their axes and their caption. */
function plot({ since, until, periods }) {
  const hour = (time) => (Date.parse(time) - Date.parse(periods[0].start)) / 3_600_000;
  const spans = periods.map((each) => ({ ...each, length: hour(each.end) - hour(each.start) })).filter(({ length }) => length > 0);
  const most = Math.max(0, ...spans.map(({ hours, length }) => hours.total / length));
  const bars = spans.flatMap(({ start, length, hours }) => {
    let y = 100;
    return Object.keys(STATES).filter((state) => hours[state]).map((state) => {
      const height = (100 * hours[state]) / length / most;
      y -= height;
      const place = { x: (100 * hour(start)) / hour(periods.at(-1).end), y, width: (100 * length) / hour(periods.at(-1).end), height };
      return shape("rect", { ...place, "data-hours": state }, shape("title", {}, `${start.slice(0, 16)}Z: ${figure(hours[state])} GPU-hours ${STATES[state]}`));
    });
  });
  const caption = `GPUs by state, from ${since} to ${until}. Times are in UTC.`;
  const [first, last] = [periods[0]?.start ?? since, periods.at(-1)?.end ?? until].map((time) => Date.parse(time));
  const axis = (name, label) => element("div", { class: `axis ${name}` }, TICKS.map((share) => element("span", {}, label(share))));
  const gpus = axis("gpus", (share) => `${figure(share * most)}${share === 1 ? " GPUs" : ""}`);
  const time = axis("time", (share) => new Date(first + share * (last - first)).toLocaleString("en-GB", TIME));
  const frame = { id: "hours", viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": "GPUs by state over time" };
  return [element("div", { class: "plot" }, gpus, shape("svg", frame, ...bars), time), element("p", { class: "quiet" }, caption)];
}

export function usage(answer) {
  const states = Object.keys(STATES).filter((state) => state !== "missing" || answer.total.missing);
  const heads = states.map((state) => [element("i", { "data-hours": state }), STATES[state]]);
  const rows = [...answer.rows, { tenant: "(total)", hours: answer.total }];
  return [
    element("h2", {}, "GPU-hours"),
    element("p", { class: "row" }, Object.entries(RANGES).map(([since, text]) => element("a", { href: address("usage", since) }, text))),
    ...plot(answer),
    table(["Tenant", ...heads], rows.map(({ tenant, hours }) => [tenant || "(none)", ...states.map((state) => figure(hours[state]))])),
    ...answer.notes.map((note) => element("p", { class: "quiet" }, note)),
  ];
}
