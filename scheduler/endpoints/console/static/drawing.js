// Draws the cluster: a cell for each GPU, a block for each node, a box for each domain. Only the visible part is drawn.

import * as colours from "./colours.js";
import { FREE, HELD_BY_DRIVER, HELD_BY_PLUGIN, HIDDEN, OTHERS, SHARED, TERMINATING } from "./fleet.js";
import * as labels from "./labels.js";

const LARGEST = 72;
const STRETCH = 1.6; // the largest ratio of the sides of a cell, so that a small cluster fills the panel
const SMALLEST = 3;
const DENSE = [4, 3, 2]; // without titles, for clusters that do not fit otherwise
const NAMED = 9; // pixels of a cell from which boxes have names
const LABELLED = 12; // pixels of a cell from which each node has its name, and the names of its gangs
const HEAD = 16;
const MARGIN = 8;
const TAGS = 60; // gangs that are named on a denser map, the largest first

export class Drawing {
  /** `open` is called with the node that was chosen, `point` with node and GPU under the pointer or null. */
  constructor({ canvas, scroller, extent, legend, fleet, open, point }) {
    Object.assign(this, { canvas, scroller, extent, legend, fleet, open, point });
    this.context = canvas.getContext("2d", { alpha: false });
    this.cell = 0; // 0 fits the whole cluster
    this.colouring = "tenant";
    this.marked = ""; // key of the gang that is shown
    this.markedDevices = new Map(); // the names of its devices by node, since a shared GPU has no one owner
    this.nearest = null; // {name, text}: the domain or node that comes nearest to fitting the waiting gang that is shown
    this.current = -1;
    this.boxes = [];
    this.isDue = false;
    new ResizeObserver(() => this.arrange()).observe(scroller);
    scroller.addEventListener("scroll", () => this.draw(), { passive: true });
    canvas.addEventListener("pointermove", (event) => this.point(this.at(event)));
    canvas.addEventListener("pointerleave", () => this.point(null));
    canvas.addEventListener("click", (event) => this.#choose(this.at(event)));
    canvas.addEventListener("keydown", (event) => this.#press(event));
  }

  /** Make cells larger or smaller; 0 fits the whole cluster. */
  zoom(step) {
    const share = this.scroller.scrollTop / this.height;
    this.cell = step && Math.min(LARGEST, Math.max(SMALLEST, this.size + step * Math.ceil(this.size / 24)));
    this.arrange();
    this.scroller.scrollTop = share * this.height;
    this.reveal();
  }

  /** Scroll to the gang that is shown, or to its nearest domain. */
  reveal() {
    const number = this.fleet.nodes.findIndex((node) => this.markedDevices.has(node.name));
    const area = this.#nearestAreas()[0] ?? (number >= 0 && this.#areaOf(number));
    if (area) this.#scrollTo(area);
  }

  /** Lay out all boxes again. */
  arrange() {
    const width = this.scroller.clientWidth;
    const height = this.scroller.clientHeight;
    const sizes = this.cell ? [this.cell] : Array.from({ length: LARGEST - SMALLEST + 1 }, (_, step) => LARGEST - step);
    const layouts = [...sizes.map((size) => [size, true]), ...(this.cell ? [] : DENSE.map((size) => [size, false]))];
    for (const [size, isTitled] of layouts) {
      [this.size, this.tall] = [size, size];
      this.height = this.#place(width, isTitled);
      if (this.height <= height) break;
    }
    if (!this.cell && this.size >= LABELLED && this.height <= height) this.#stretch(width, height);
    this.extent.style.height = `${Math.max(this.height, height)}px`;
    const scale = window.devicePixelRatio || 1;
    this.canvas.width = width * scale;
    this.canvas.height = height * scale;
    this.canvas.style.width = `${width}px`;
    this.canvas.style.height = `${height}px`;
    this.draw();
  }

  /** Draw with the next frame. */
  draw() {
    if (this.isDue) return;
    this.isDue = true;
    requestAnimationFrame(() => {
      this.isDue = false;
      this.#paint();
    });
  }

  /** Return node and GPU under the pointer, null between them. */
  at(event) {
    const bounds = this.canvas.getBoundingClientRect();
    const x = event.clientX - bounds.left;
    const y = event.clientY - bounds.top + this.scroller.scrollTop;
    const box = this.boxes.find((each) => x >= each.x && x < each.x + each.width && y >= each.y && y < each.y + each.height);
    if (!box) return null;
    const column = Math.floor((x - box.x) / box.block.width);
    const line = Math.floor((y - box.top) / box.block.height);
    const place = line * box.columns + column;
    if (line < 0 || column >= box.columns || place >= box.nodes) return null;
    const node = this.fleet.nodes[box.first + place];
    const across = Math.floor((x - box.x - column * box.block.width) / this.size);
    const down = Math.floor((y - box.top - line * box.block.height - box.block.head) / this.tall);
    const gpu = down * box.block.columns + across;
    return { number: box.first + place, node, gpu: down >= 0 && across < box.block.columns && gpu < node.owners.length ? gpu : -1 };
  }

  #choose(place) {
    if (!place) return;
    this.current = place.number;
    this.open(place.node, place.gpu);
    this.draw();
  }

  #press(event) {
    const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -this.#columns(), ArrowDown: this.#columns() };
    if (event.key === "Enter" && this.current >= 0) {
      this.open(this.fleet.nodes[this.current], -1);
    } else if (event.key in steps && this.fleet.nodes.length) {
      const next = this.current < 0 ? 0 : this.current + steps[event.key];
      this.current = Math.min(this.fleet.nodes.length - 1, Math.max(0, next));
      this.#scrollTo(this.#areaOf(this.current));
      this.point({ number: this.current, node: this.fleet.nodes[this.current], gpu: -1 });
      this.draw();
    } else {
      return;
    }
    event.preventDefault();
  }

  #boxOf(number) {
    return this.boxes.find((box) => number >= box.first && number < box.first + box.nodes);
  }

  /** Return the rectangle of a node with its name. */
  #areaOf(number, box = this.#boxOf(number)) {
    const { block, columns } = box;
    const place = number - box.first;
    const [x, y] = [box.x + (place % columns) * block.width, box.top + Math.floor(place / columns) * block.height];
    return { x, y, width: block.width - block.gap, height: block.height - block.gap };
  }

  /** Return the rectangles of the nearest domain: its boxes, or the one node. */
  #nearestAreas() {
    if (!this.nearest) return [];
    const { name } = this.nearest;
    const boxes = this.boxes.filter((box) => `${box.name}/`.startsWith(`${name}/`));
    const number = boxes.length ? -1 : this.fleet.nodes.findIndex((node) => node.name === name);
    if (number >= 0) return [this.#areaOf(number)];
    return boxes.map(({ x, y, width, height, block }) => ({ x, y, width: width - block.gap, height: height - block.gap }));
  }

  #scrollTo({ y, height }) {
    const { scrollTop, clientHeight } = this.scroller;
    if (y < scrollTop || y + height > scrollTop + clientHeight) this.scroller.scrollTop = y - clientHeight / 4;
  }

  #columns() {
    return this.current < 0 ? 1 : this.#boxOf(this.current).columns;
  }

  /** Choose the width and height of cells that cover most of the panel. */
  #stretch(width, height) {
    let best = [this.size, this.tall];
    for (this.size = LARGEST; this.size >= LABELLED; this.size -= 1) {
      const least = Math.max(LABELLED, this.size / STRETCH, (best[0] * best[1] + 1) / this.size);
      for (this.tall = Math.floor(STRETCH * this.size); this.tall >= least; this.tall -= 1) {
        if (this.#place(width, true) > height) continue;
        best = [this.size, this.tall];
        break;
      }
    }
    [this.size, this.tall] = best;
    this.height = this.#place(width, true);
  }

  /** Lay the boxes out in lines, those of another domain above on a line of their own; return the height of all. */
  #place(width, isTitled) {
    const { size, tall } = this;
    const between = Math.min(size, 14);
    this.boxes = [];
    let [x, y, tallest, first, above] = [MARGIN, MARGIN, 0, 0, null];
    for (const domain of this.fleet.domains) {
      const parent = domain.name.slice(0, Math.max(0, domain.name.lastIndexOf("/")));
      const most = this.fleet.nodes.slice(first, first + domain.nodes).reduce((sum, node) => Math.max(sum, node.machine.gpus), 1);
      const across = most > 4 ? Math.ceil(most / 2) : most;
      const [gap, named] = [Math.min(10, Math.ceil(size / 2)), size >= LABELLED ? labels.LINE : 0];
      const cells = Math.max(across, named ? 4 : 1); // a node with one GPU needs the same width for its name
      const block = { columns: across, gap, head: named, width: cells * size + gap, height: named + Math.ceil(most / across) * tall + gap };
      const squared = Math.round(Math.sqrt((domain.nodes * (named + Math.ceil(most / across) * size + gap)) / block.width));
      const columns = Math.max(1, Math.min(squared, Math.floor((width - 2 * MARGIN) / block.width)));
      const head = size >= NAMED ? HEAD : 0;
      const own = { width: columns * block.width, height: head + Math.ceil(domain.nodes / columns) * block.height };
      const begins = isTitled && parent !== above;
      if (begins || x + own.width - gap > width - MARGIN) {
        x = MARGIN;
        y += tallest ? tallest + between : 0;
        tallest = 0;
      }
      const title = begins && parent ? parent : "";
      if (title) y += HEAD + (named ? 4 : 0);
      above = parent;
      this.boxes.push({ ...own, x, y, top: y + head, title, head, columns, block, first, name: domain.name, nodes: domain.nodes });
      x += own.width + between;
      tallest = Math.max(tallest, own.height);
      first += domain.nodes;
    }
    return y + tallest + MARGIN + labels.LINE;
  }

  #paint() {
    const { context, scroller, size } = this;
    const scale = window.devicePixelRatio || 1;
    const top = scroller.scrollTop;
    const bottom = top + scroller.clientHeight;
    const inks = this.#inks();
    context.setTransform(scale, 0, 0, scale, 0, 0);
    context.fillStyle = inks.paper;
    context.fillRect(0, 0, scroller.clientWidth, scroller.clientHeight);
    context.translate(0, -top);
    context.font = labels.FONT;
    const gangs = new Map(); // the first visible cell of each gang, and how many it has
    for (const box of this.boxes) {
      if (box.y - HEAD > bottom || box.y + box.height < top) continue;
      context.fillStyle = inks.text;
      if (box.title) context.fillText(box.title, MARGIN, box.y - 8);
      if (box.head) context.fillText(labels.fit(context, box.name.slice(box.name.lastIndexOf("/") + 1), box.width + size / 2), box.x, box.y + 11);
      for (let number = box.first; number < box.first + box.nodes; number += 1) {
        const [node, area] = [this.fleet.nodes[number], this.#areaOf(number, box)];
        if (area.y > bottom || area.y + area.height < top) continue;
        this.#node(node, area.x, area.y + box.block.head, box.block.columns, inks);
        if (box.block.head) this.#names(node, area, box.block.columns, inks);
        else this.#count(gangs, node, area);
        if (!node.open) {
          context.strokeStyle = inks.closed;
          context.strokeRect(area.x - 1.5, area.y + box.block.head - 1.5, area.width + 1, area.height - box.block.head + 1);
        }
        if (number === this.current) {
          context.strokeStyle = inks.text;
          context.strokeRect(area.x - 1.5, area.y - 1.5, area.width + 2, area.height + 2);
        }
      }
    }
    this.#tags(gangs, inks);
    this.#outline(inks);
    if (this.boxes.length && !performance.getEntriesByName("fleet drawn").length) performance.mark("fleet drawn");
  }

  /** Write the name of a node above it, and the name of each workload on its first run of cells. */
  #names(node, { x, y, width }, columns, inks) {
    const { context, size, tall } = this;
    const workloadOf = (gpu) => (this.#isNamed(node.owners[gpu]) ? this.fleet.gangs.get(node.owners[gpu]).workload : "");
    context.fillStyle = node.open ? inks.quiet : inks.closed;
    context.fillText(labels.fit(context, labels.nodeName(node.name) + (node.open ? "" : " ⊘"), width + 2), x, y + labels.LINE - 3);
    const named = new Set();
    node.owners.forEach((owner, gpu) => {
      if (!this.#isNamed(owner) || named.has(workloadOf(gpu))) return;
      const isOwn = (each) => workloadOf(each) === workloadOf(gpu) && !((node.failed >> each) & 1);
      let run = 0;
      while ((gpu % columns) + run < columns && isOwn(gpu + run)) run += 1;
      const text = run ? labels.fit(context, labels.workloadName(this.fleet.gangs.get(owner)), run * size - 8) : "";
      if (!text) return;
      named.add(workloadOf(gpu));
      const upper = y + labels.LINE + Math.floor(gpu / columns) * tall + Math.max(-1, (tall - 2 - labels.LINE) / 2);
      labels.write(context, labels.tag(context, text, x + (gpu % columns) * size, upper), this.#ink(node, owner, inks), inks.paper);
    });
  }

  #isNamed(owner) {
    const gang = this.fleet.gangs.get(owner)?.gang;
    return gang !== undefined && this.colouring !== "memory" && (!this.marked || gang === this.marked);
  }

  #count(gangs, node, { x, y }) {
    for (const owner of node.owners) {
      if (owner <= FREE) continue;
      if (!gangs.has(owner)) gangs.set(owner, { owner, node, x, y, cells: 0 });
      gangs.get(owner).cells += 1;
    }
  }

  /** On a dense map, name the gang that is shown, or those that are much larger than their names. */
  #tags(gangs, inks) {
    const { context, size } = this;
    const largest = [...gangs.values()].filter(({ owner }) => this.#isNamed(owner)).sort((a, b) => b.cells - a.cells);
    const written = [];
    for (const { owner, node, x, y, cells } of largest.slice(0, TAGS)) {
      const tag = this.#inside(labels.tag(context, labels.fit(context, labels.workloadName(this.fleet.gangs.get(owner)), 120), x, y));
      const isLarge = cells * size * size >= 1.5 * tag.width * labels.LINE;
      if (!(isLarge || this.marked) || written.some((other) => labels.overlap(tag, other))) continue;
      written.push(tag);
      labels.write(context, tag, this.#ink(node, owner, inks), inks.paper);
    }
  }

  /** Frame the nearest domain of a waiting gang, and say below it what it lacks. */
  #outline(inks) {
    const { context } = this;
    const areas = this.#nearestAreas();
    if (!areas.length) return;
    const space = Math.min(4, this.size / 2);
    context.strokeStyle = inks.nearest;
    context.lineWidth = 2;
    for (const { x, y, width, height } of areas) context.strokeRect(x - space, y - space, width + 2 * space - 1, height + 2 * space - 1);
    context.lineWidth = 1;
    const [{ x, y, height }] = areas;
    labels.write(context, this.#inside(labels.tag(context, this.nearest.text, x - space - 1, y + height + space)), inks.nearest, inks.paper);
  }

  #inside(tag) {
    return { ...tag, x: Math.max(0, Math.min(tag.x, this.scroller.clientWidth - tag.width)) };
  }

  #node(node, x, y, columns, inks) {
    const { context, size, tall } = this;
    const gap = size > 4 ? 1 : 0.5;
    if (size >= 6) {
      context.fillStyle = inks.link;
      for (const [a, b] of node.machine.joints) {
        const [left, upper] = [a % columns, Math.floor(a / columns)];
        if (b === a + 1 && b % columns) context.fillRect(x + (left + 0.5) * size, y + (upper + 0.3) * tall, size, tall * 0.3);
        if (b === a + columns) context.fillRect(x + (left + 0.3) * size, y + (upper + 0.5) * tall, size * 0.3, tall);
      }
    }
    const inset = size >= 6 ? gap + 1 : gap;
    for (let gpu = 0; gpu < node.owners.length; gpu += 1) {
      const isFailed = (node.failed >> gpu) & 1;
      const [left, upper] = [x + (gpu % columns) * size, y + Math.floor(gpu / columns) * tall];
      const isShared = !isFailed && node.owners[gpu] === SHARED;
      if (this.colouring === "memory" && !isFailed) {
        this.#memory(node.memory[gpu] ?? -1, left, upper, size - inset, tall - inset, inks);
        continue;
      }
      context.fillStyle = inks.paper; // over the links
      if (isShared) context.fillRect(left, upper, size - inset, tall - inset);
      context.fillStyle = isFailed ? inks.failed : this.#ink(node, node.owners[gpu], inks, gpu);
      context.fillRect(left, upper, size - inset, (tall - inset) / (isShared ? 2 : 1)); // not by its colour alone
      const isWithheld = !isFailed && node.owners[gpu] === FREE && (!node.open || this.fleet.withheld.has(node.name));
      if (isWithheld && size >= 6) this.#hollow(left, upper, size - inset, tall - inset, node.open, inks);
      if (isFailed && size >= 6) {
        context.strokeStyle = inks.paper;
        context.beginPath();
        context.moveTo(left + 1, upper + 1);
        context.lineTo(left + size - inset - 1, upper + tall - inset - 1);
        context.stroke();
      }
    }
  }

  /** Leave only the frame of a cell, since nothing runs there. A reserved one gets a dot. */
  #hollow(x, y, size, tall, isReserved, inks) {
    const edge = size > 12 ? 2 : 1;
    this.context.fillStyle = inks.paper;
    this.context.fillRect(x + edge, y + edge, size - 2 * edge, tall - 2 * edge);
    this.context.fillStyle = inks.reserved;
    if (isReserved) this.context.fillRect(x + size / 3, y + (tall - size / 3) / 2, size / 3, size / 3);
  }

  /** Fill a cell from below as far as the memory of its GPU is in use; grey where that is not known. */
  #memory(share, x, y, size, tall, inks) {
    this.context.fillStyle = share < 0 ? inks.unknown : inks.free;
    this.context.fillRect(x, y, size, tall);
    const height = (tall * Math.max(0, share)) / 100;
    this.context.fillStyle = inks.gang;
    this.context.fillRect(x, y + tall - height, size, height);
  }

  /** Return whether the gang that is shown has a GPU, or a MIG partition of it. */
  #isMarked(node, gpu) {
    return this.markedDevices.get(node.name)?.some((device) => `${device}-`.startsWith(`${node.machine.names[gpu]}-`));
  }

  #ink(node, owner, inks, gpu = -1) {
    if (owner === FREE && !node.open) return inks.closed;
    if (owner === FREE) return this.fleet.withheld.has(node.name) ? inks.reserved : inks.free;
    if (owner === SHARED) return this.marked && !this.#isMarked(node, gpu) ? inks.faded : inks.shared;
    if (owner === OTHERS) return inks.others;
    if (owner === HIDDEN) return this.marked ? inks.faded : inks.hidden;
    if (owner === TERMINATING) return inks.terminating;
    if (owner === HELD_BY_PLUGIN || owner === HELD_BY_DRIVER) return inks.held;
    const gang = this.fleet.gangs.get(owner);
    if (this.marked && gang?.gang !== this.marked) return inks.faded;
    return colours.of(this.colouring, gang?.[this.colouring])[Number(inks.isDark)];
  }

  /** Return the colours of the legend, as the present theme has them. */
  #inks() {
    const inks = {};
    for (const sample of this.legend.querySelectorAll("[data-colour]")) {
      inks[sample.dataset.colour] = getComputedStyle(sample).backgroundColor;
    }
    const page = getComputedStyle(this.legend.parentElement);
    const paper = page.backgroundColor;
    const isDark = paper.match(/\d+/g).slice(0, 3).reduce((sum, part) => sum + Number(part), 0) < 384;
    return { ...inks, paper, text: page.color, quiet: getComputedStyle(this.legend).color, unknown: isDark ? "#22272b" : "#f4f5f2", faded: isDark ? "#2c3439" : "#e9ecea", isDark };
  }
}
