// Asks again and again, and shows what the address names.

import * as colours from "./colours.js";
import * as details from "./details.js";
import { Drawing } from "./drawing.js";
import { address, count, element } from "./elements.js";
import { Fleet } from "./fleet.js";
import { LISTS, tenant } from "./lists.js";
import { ofBrowser } from "./memories.js";
import { ask, hasToken, useToken } from "./questions.js";
import * as tenants from "./tenants.js";
import { usage } from "./usage.js";

const REST_MS = 1500;
const MATCHES = 20;

const part = (id) => document.getElementById(id);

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
let shown = ""; // the address that the detail is for

function gangAddress(key) {
  const [namespace, ...name] = key.split("/");
  return address("gang", namespace, "gang", name.join("/"));
}

function described({ node, gpu }) {
  const memory = node.memory[gpu] >= 0 ? `; ${node.memory[gpu]} % of its memory in use` : "";
  if (gpu >= 0) return `${node.name}, GPU ${gpu}: ${fleet.owner(node, gpu)}${memory}`;
  const owners = [...new Set(node.owners.map((_, each) => fleet.owner(node, each)))];
  return `${node.name}, ${count(node.owners.length, "GPU")}: ${owners.join("; ")}`;
}

// Lists

function writeList() {
  if (!news) return;
  const tabs = Object.entries(LISTS).map(([name, { title, size }]) => {
    const text = size ? `${title} (${size(news)})` : title;
    const isChosen = name === list;
    return element("button", { type: "button", role: "tab", id: `tab-${name}`, "aria-selected": `${isChosen}`, "aria-controls": "list", tabindex: isChosen ? 0 : -1 }, text);
  });
  replace(document.querySelector("[role=tablist]"), tabs);
  replace(part("key"), tenants.key(news));
  replace(part("list"), [LISTS[list].write(news)].flat());
  part("list").setAttribute("aria-labelledby", `tab-${list}`);
}

/** Put elements in the place of others, unless they are the same; what had the focus keeps it. */
function replace(parent, children) {
  const fresh = element("div", {}, children);
  if (fresh.innerHTML === parent.innerHTML) return;
  const places = "a, button, [tabindex]";
  const focused = [...parent.querySelectorAll(places)].indexOf(document.activeElement);
  parent.replaceChildren(...fresh.childNodes);
  if (focused >= 0) parent.querySelectorAll(places)[focused]?.focus({ preventScroll: true });
}

function choose(name) {
  list = name;
  writeList();
  part(`tab-${name}`).focus();
  if (LISTS[name].table) update();
}

document.querySelector("[role=tablist]").addEventListener("click", (event) => {
  const tab = event.target.closest("[role=tab]");
  if (tab) choose(tab.id.slice("tab-".length));
});
document.querySelector("[role=tablist]").addEventListener("keydown", (event) => {
  const names = Object.keys(LISTS);
  const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
  if (step) choose(names[(names.indexOf(list) + step + names.length) % names.length]);
});

// Details

const DETAIL_MS = 5000; // the answer about a gang that waits costs the scheduler time,
const ROOM_MS = 30_000; // and a search for victims even more

/** What each kind of detail shows, as soon as it is known. */
const DETAILS = {
  async *gang(namespace, kind, name) {
    const path = [namespace, kind, name].map(encodeURIComponent).join("/");
    const asked = shown;
    const answer = await ask(`gangs/${path}`);
    if (asked !== shown) return; // the map belongs to what was opened meanwhile
    const key = `${answer.gang.namespace}/${answer.gang.name}`;
    drawing.marked = fleet.running().some(({ gang }) => gang === key) ? key : "";
    drawing.nearest = details.nearest(answer);
    if (revealed !== shown) drawing.reveal();
    revealed = shown;
    drawing.draw();
    yield details.gang(answer, room.path === path ? room.answer : null);
    if (answer.gang.state !== "Waiting" || (room.path === path && performance.now() < room.askedAt + ROOM_MS)) return;
    room = { path, askedAt: performance.now(), answer: await ask(`room/${path}`) };
    yield details.gang(answer, room.answer);
  },
  async *node(name) {
    yield details.node(await ask(`nodes/${encodeURIComponent(name)}`), fleet.withheld.get(name));
  },
  async *usage(since = "7d") {
    yield usage(await ask("usage", { since, by: "tenant" }));
  },
  async *tenant(name) {
    if (news) yield tenant(name, news, fleet);
  },
};
let room = {}; // which gangs would have to end for a waiting gang, as of the last answer
let revealed = ""; // the address to whose gang the map has scrolled
let writtenAt = 0;
let opener = null; // had the focus before the detail, and has it again after
let waiter = null; // has the focus until the first answer about a new detail

function writeDetail(children) {
  const close = element("a", { href: "#/", id: "close" }, "Close");
  replace(part("detail"), [close, ...children]);
}

/** Write an answer. The first one gets the focus, and its name says what was asked for and what is so. */
function writeAnswer(children) {
  const detail = part("detail");
  writeDetail(children);
  detail.setAttribute("aria-label", [...detail.querySelectorAll("h2, .answer")].map((each) => each.textContent).join(": "));
  if (waiter && waiter === document.activeElement) detail.focus();
  waiter = null;
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

async function showDetail() {
  const [kind, ...names] = location.hash.slice(2).split("/").map(decoded);
  const isOpen = Object.hasOwn(DETAILS, kind);
  const isNew = shown !== location.hash;
  if (!isNew && performance.now() < writtenAt + DETAIL_MS) return;
  writtenAt = performance.now();
  shown = location.hash;
  const detail = part("detail");
  const wasWithin = detail.contains(document.activeElement);
  if (isOpen && detail.hidden) opener = document.activeElement;
  detail.hidden = !isOpen;
  if (!isOpen && wasWithin) (opener?.isConnected ? opener : part("list")).focus({ preventScroll: true });
  if (isNew) [drawing.marked, drawing.nearest, revealed] = ["", null, ""];
  if (isOpen) {
    if (isNew) writeDetail([element("p", {}, "Loading…")]);
    const asked = shown;
    if (isNew) waiter = document.activeElement;
    try {
      for await (const children of DETAILS[kind](...names)) {
        if (asked !== location.hash) return; // another was opened meanwhile
        writeAnswer(children);
      }
    } catch (error) {
      if (![400, 403, 404].includes(error.status)) throw error; // that is not about what was asked for
      writeAnswer([element("p", { class: "answer" }, error.message)]);
    }
  }
  drawing.draw();
}

addEventListener("hashchange", () => showDetail().catch(report));

// Search

const search = part("search");

function known() {
  const gangs = [...fleet.gangs.values()].map(({ gang }) => gang);
  const others = [...(news?.waiting ?? []), ...(news?.ended ?? [])].map((gang) => `${gang.namespace}/${gang.name}`);
  return [
    ...[...new Set([...gangs, ...others])].map((key) => [`gang ${key}`, gangAddress(key)]),
    ...fleet.nodes.map(({ name }) => [`node ${name}`, address("node", name)]),
    ...(news?.tenants ?? []).map(({ tenant }) => [`tenant ${tenant}`, address("tenant", tenant)]),
  ];
}

search.addEventListener("input", () => {
  search.setCustomValidity("");
  const wanted = search.value.toLowerCase();
  const matches = wanted ? known().filter(([text]) => text.toLowerCase().includes(wanted)) : [];
  const exact = matches.find(([text]) => text === search.value);
  if (exact) {
    location.hash = exact[1];
    search.value = "";
  }
  part("matches").replaceChildren(...matches.slice(0, MATCHES).map(([text]) => element("option", { value: text })));
});
search.addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || !search.value) return;
  const wanted = search.value.trim();
  const first = known().find(([text]) => text.toLowerCase().includes(wanted.toLowerCase()));
  const isGang = /^[^\s/]+\/[^\s/]+$/.test(wanted); // the lists are short; the scheduler knows all gangs
  if (first || isGang) location.hash = first ? first[1] : gangAddress(wanted);
  else search.setCustomValidity("No match. To open a gang that is not listed, enter namespace/name.");
  search.reportValidity();
});

addEventListener("keydown", (event) => {
  const isTyping = event.target.matches?.("input, select, textarea");
  if (event.key === "/" && !isTyping) {
    event.preventDefault();
    search.focus();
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
part("colours").addEventListener("change", (event) => {
  drawing.colouring = event.target.value;
  part("memory").hidden = drawing.colouring !== "memory";
  memoryAt = -Infinity;
  drawing.draw();
  update();
});

part("entry").addEventListener("submit", (event) => {
  event.preventDefault();
  useToken(part("token").value.trim());
  fleet.version = ""; // who has this token may see other gangs than the last reader
  room = {};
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
  await showDetail();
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
update();
