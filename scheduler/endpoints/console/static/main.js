// Asks again and again, and shows what the address names.

import * as colours from "./colours.js";
import { Drawing } from "./drawing.js";
import { address, count, element, gangAddress, part, replace } from "./elements.js";
import { Fleet } from "./fleet.js";
import { LISTS } from "./lists.js";
import { ofBrowser } from "./memories.js";
import * as names from "./names.js";
import { Panel } from "./panel.js";
import { ask, hasToken, useToken } from "./questions.js";
import { nameOf } from "./queue.js";
import { Search } from "./search.js";
import * as tenants from "./tenants.js";

const REST_MS = 1500;

/** Write a text, unless it is there: screen readers read out whatever is written into a status or an alert. */
function say(id, text) {
  if (part(id).textContent !== text) part(id).textContent = text;
}

const fleet = new Fleet();
const drawing = new Drawing({
  canvas: part("map"),
  scroller: part("scroller"),
  extent: part("extent"),
  legend: part("legend"),
  fleet,
  open: (node, gpu) => {
    const gang = fleet.gangs.get(node.owners[gpu])?.gang;
    location.hash = gang ? gangAddress(gang) : address("node", node.name);
  },
  point: (place) => {
    say("pointed", place ? described(place) : "");
  },
});

let news = null;
let list = "waiting";

function described({ node, gpu }) {
  const memory = node.memory[gpu] >= 0 ? `; ${node.memory[gpu]} % of its memory in use` : "";
  if (gpu >= 0) return `${node.name}, GPU ${gpu}: ${fleet.owner(node, gpu)}${memory}`;
  const owners = [...new Set(node.owners.map((_, each) => fleet.owner(node, each)))];
  return `${node.name}, ${count(node.owners.length, "GPU")}: ${owners.join("; ")}`;
}

// Lists

const KEYS = { tenant: () => tenants.key(news), workload: () => tenants.workloadKey(fleet.workloads()), memory: () => [] };

function writeList() {
  if (!news) return;
  const tabs = Object.entries(LISTS).map(([name, { title, size }]) => {
    const text = size ? `${title} (${size(news)})` : title;
    const isChosen = name === list;
    return element("button", { type: "button", role: "tab", id: `tab-${name}`, "aria-selected": `${isChosen}`, "aria-controls": "list", tabindex: isChosen ? 0 : -1 }, text);
  });
  replace(document.querySelector("[role=tablist]"), tabs);
  replace(part("key"), KEYS[drawing.colouring]());
  part("of-other-teams").hidden = !news.restricted;
  replace(part("list"), [LISTS[list].write(news)].flat());
  part("list").setAttribute("aria-labelledby", `tab-${list}`);
}

function choose(name) {
  setView("tab", name);
  part(`tab-${name}`).focus();
}

document.querySelector("[role=tablist]").addEventListener("click", (event) => {
  const tab = event.target.closest("[role=tab]");
  if (tab) choose(tab.id.slice("tab-".length));
});
document.querySelector("[role=tablist]").addEventListener("keydown", (event) => {
  const tabs = Object.keys(LISTS);
  const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
  if (step) choose(tabs[(tabs.indexOf(list) + step + tabs.length) % tabs.length]);
});

// Details and search

const panel = new Panel(fleet, drawing);
const search = new Search(part("search"), part("matches"), fleet);

addEventListener("hashchange", () => panel.show().catch(report));
addEventListener("keydown", (event) => {
  const isTyping = event.target.matches?.("input, select, textarea");
  if (event.key === "/" && !isTyping) {
    event.preventDefault();
    part("search").focus();
    part("search").select();
  }
  if (event.key === "Escape" && location.hash.length > 2 && !part("entry").open) location.hash = "#/";
});

// Settings

const THEMES = ["", "dark", "light"];

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  ofBrowser.setItem("muster-theme", theme);
  part("theme").textContent = `Theme: ${theme || "system"}`;
  drawing.draw();
}

setTheme(ofBrowser.getItem("muster-theme") ?? "");
part("theme").addEventListener("click", () => setTheme(THEMES[(THEMES.indexOf(document.documentElement.dataset.theme) + 1) % THEMES.length]));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => drawing.draw());
part("smaller").addEventListener("click", () => drawing.zoom(-2));
part("larger").addEventListener("click", () => drawing.zoom(2));
part("whole").addEventListener("click", () => drawing.zoom(0));
part("colours").addEventListener("change", (event) => setView("colours", event.target.value));

/** The choices that the query of the address holds, so that links and reloads keep them. The first is the default. */
const VIEWS = { tab: Object.keys(LISTS), colours: [...part("colours").options].map((option) => option.value) };

function setView(name, value) {
  const url = new URL(location);
  if (value === VIEWS[name][0]) url.searchParams.delete(name);
  else url.searchParams.set(name, value);
  history.replaceState(null, "", url);
  showView();
  if (name === "colours" || LISTS[list].table) update();
}

function showView() {
  const chosen = (name) => VIEWS[name].find((value) => value === new URL(location).searchParams.get(name)) ?? VIEWS[name][0];
  if (drawing.colouring !== chosen("colours")) memoryAt = -Infinity;
  list = chosen("tab");
  drawing.colouring = part("colours").value = chosen("colours");
  part("memory").hidden = drawing.colouring !== "memory";
  drawing.draw();
  writeList();
}

addEventListener("popstate", showView);

part("entry").addEventListener("submit", (event) => {
  event.preventDefault();
  useToken(part("token").value.trim());
  fleet.version = ""; // who has this token may see other gangs than the last reader
  names.forget();
  panel.forget();
  part("entry").close();
});
part("entry").addEventListener("close", () => update());

// News

function report(error) {
  const text = error.name === "TimeoutError" || error instanceof TypeError ? "The scheduler is not responding. Retrying." : error.message;
  if (error.wantsToken && !part("entry").open) {
    say("refusal", hasToken() ? text : "");
    part("entry").showModal();
  }
  say("problem", text);
  part("problem").hidden = false;
  say("status", "not up to date");
}

const MEMORY_MS = 15_000; // Prometheus is not asked more often
let memoryAt = -Infinity;

async function refreshMemory() {
  if (drawing.colouring !== "memory" || performance.now() < memoryAt + MEMORY_MS) return;
  memoryAt = performance.now();
  const { nodes, problem } = await ask("memory");
  fleet.takeMemory(nodes);
  say("memory", problem ? `Memory use is unknown: ${problem}.` : "Each cell is filled to the share of GPU memory in use. Pale cells have no data.");
  drawing.draw();
}

async function refresh() {
  const map = await ask("map", { since: fleet.version });
  if (map.by.leads || map.whole || map.version !== fleet.version) {
    const { isNew, isChanged } = fleet.take(map);
    for (const name of map.gangs.map((each) => each.tenant).sort()) colours.of("tenant", name); // the same after a reload
    if (isNew) memoryAt = -Infinity;
    if (isNew) drawing.arrange();
    else if (isChanged) drawing.draw();
  }
  news = await ask(LISTS[list].table ? `overview/${LISTS[list].table}` : "overview");
  panel.news = search.news = news;
  names.learn(news.names);
  names.learn(Object.fromEntries(news.queue.map((row) => [`${row.namespace}/${row.gang}`, nameOf(row)])));
  names.learn(Object.fromEntries((news.table?.rows ?? []).map(({ gang, cells }) => [gang, cells.WORKLOAD.replace(/\[x\d+]$/, "")])));
  if (fleet.takeFree(news.freeGpus)) drawing.draw();
  const { gpus, closed, inMaintenance, failed, heldByPlugin, heldByDriver } = news.devices;
  const ofNodes = news.freeGpus.filter((each) => each.nodes.length && each.cause !== "Excluded");
  const reserved = Math.max(inMaintenance, ofNodes.reduce((sum, each) => sum + each.gpus, 0));
  const free = news.devices.free + inMaintenance - reserved;
  const withheld = (reserved ? `, ${reserved} reserved` : "") + (closed ? `, ${closed} on excluded nodes` : "");
  const held = (heldByPlugin ? `, ${heldByPlugin} held by the device plugin` : "") + (heldByDriver ? `, ${heldByDriver} held by another driver` : "");
  part("use").textContent = `${count(fleet.nodes.length, "node")}, ${count(gpus, "GPU")}: ${free.toLocaleString("en")} free, ${failed} failed${held}${withheld}`;
  say("status", news.by.leads ? `live from ${news.by.identity}` : `${news.by.identity}: ${news.by.note}`);
  writeList();
  await refreshMemory();
  await panel.show();
  part("problem").hidden = true;
}

let timer = 0;

async function update() {
  clearTimeout(timer);
  try {
    await refresh();
  } catch (error) {
    report(error);
  }
  clearTimeout(timer); // another update may have ended meanwhile
  if (!document.hidden && !part("entry").open) timer = setTimeout(update, REST_MS);
}

document.addEventListener("visibilitychange", () => document.hidden || update());
showView();
update();
