// Draws the fleet: a cell for each device, a block for each node, a box for each domain. Only what can be seen is drawn.

import { FREE, HELD_BY_DRIVER, HELD_BY_PLUGIN, HIDDEN, OTHERS, SHARED } from "./fleet.js";

const LARGEST = 32;
const SMALLEST = 3;
const DENSE = [4, 3, 2]; // without titles, for fleets that do not fit otherwise
const NAMED = 9; // pixels of a cell from which boxes have names
const HEAD = 16;

export class Drawing {
  /** `open` is called with the node that was chosen, `point` with node and GPU under the pointer or null. */
  constructor({ canvas, scroller, extent, legend, fleet, open, point }) {
    Object.assign(this, { canvas, scroller, extent, legend, fleet, open, point });
    this.context = canvas.getContext("2d", { alpha: false });
    this.cell = 0; // 0 fits the whole fleet
    this.colouring = "gang";
    this.marked = ""; // key of the gang that is shown
    this.current = -1;
    this.boxes = [];
    this.hues = new Map();
    this.isDue = false;
    new ResizeObserver(() => this.arrange()).observe(scroller);
    scroller.addEventListener("scroll", () => this.draw(), { passive: true });
    canvas.addEventListener("pointermove", (event) => this.point(this.at(event)));
    canvas.addEventListener("pointerleave", () => this.point(null));
    canvas.addEventListener("click", (event) => this.#choose(this.at(event)));
    canvas.addEventListener("keydown", (event) => this.#press(event));
  }

  /** Make cells larger or smaller; 0 fits the whole fleet. */
  zoom(step) {
    this.cell = step && Math.min(LARGEST, Math.max(SMALLEST, this.size + step));
    this.arrange();
  }

  /** Place all boxes anew. */
  arrange() {
    const width = this.scroller.clientWidth;
    const height = this.scroller.clientHeight;
    const sizes = this.cell ? [this.cell] : Array.from({ length: LARGEST - SMALLEST + 1 }, (_, step) => LARGEST - step);
    const layouts = [...sizes.map((size) => [size, true]), ...(this.cell ? [] : DENSE.map((size) => [size, false]))];
    for (const [size, isTitled] of layouts) {
      this.size = size;
      this.height = this.#place(size, width, isTitled);
      if (this.height <= height) break;
    }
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
    const down = Math.floor((y - box.top - line * box.block.height) / this.size);
    const gpu = down * box.block.columns + across;
    return { number: box.first + place, node, gpu: across < box.block.columns && gpu < node.owners.length ? gpu : -1 };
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
      const box = this.#boxOf(this.current);
      const y = box.top + Math.floor((this.current - box.first) / box.columns) * box.block.height;
      if (y < this.scroller.scrollTop || y + box.block.height > this.scroller.scrollTop + this.scroller.clientHeight) {
        this.scroller.scrollTop = y - this.scroller.clientHeight / 2;
      }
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

  #columns() {
    return this.current < 0 ? 1 : this.#boxOf(this.current).columns;
  }

  /** Lay the boxes out in lines, those of another domain above on a line of their own; return the height of all. */
  #place(size, width, isTitled) {
    this.boxes = [];
    let [x, y, tallest, first, above] = [4, 4, 0, 0, null];
    for (const domain of this.fleet.domains) {
      const parent = domain.name.slice(0, Math.max(0, domain.name.lastIndexOf("/")));
      const most = this.fleet.nodes.slice(first, first + domain.nodes).reduce((sum, node) => Math.max(sum, node.machine.gpus), 1);
      const across = most > 4 ? Math.ceil(most / 2) : most;
      const block = { columns: across, width: across * size + Math.ceil(size / 2), height: Math.ceil(most / across) * size + Math.ceil(size / 2) };
      const squared = Math.round(Math.sqrt((domain.nodes * block.height) / block.width));
      const columns = Math.max(1, Math.min(squared, Math.floor((width - 12) / block.width)));
      const head = size >= NAMED ? HEAD : 0;
      const own = { width: columns * block.width, height: head + Math.ceil(domain.nodes / columns) * block.height };
      const begins = isTitled && parent !== above;
      if (begins || x + own.width > width - 4) {
        x = 4;
        y += tallest ? tallest + size : 0;
        tallest = 0;
      }
      const title = begins && parent ? parent : "";
      if (title) y += HEAD;
      above = parent;
      this.boxes.push({ ...own, x, y, top: y + head, title, head, columns, block, first, name: domain.name, nodes: domain.nodes });
      x += own.width + size;
      tallest = Math.max(tallest, own.height);
      first += domain.nodes;
    }
    return y + tallest + 4;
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
    context.font = "11px system-ui, sans-serif";
    for (const box of this.boxes) {
      if (box.y - HEAD > bottom || box.y + box.height < top) continue;
      context.fillStyle = inks.text;
      if (box.title) context.fillText(box.title, 4, box.y - 4);
      if (box.head) context.fillText(box.name.slice(box.name.lastIndexOf("/") + 1), box.x, box.y + 11, box.width);
      for (let place = 0; place < box.nodes; place += 1) {
        const x = box.x + (place % box.columns) * box.block.width;
        const y = box.top + Math.floor(place / box.columns) * box.block.height;
        this.#node(this.fleet.nodes[box.first + place], x, y, box.block.columns, inks);
        if (box.first + place === this.current) {
          context.strokeStyle = inks.text;
          context.strokeRect(x - 1.5, y - 1.5, box.block.width - size / 2 + 2, box.block.height - size / 2 + 2);
        }
      }
    }
    if (this.boxes.length && !performance.getEntriesByName("fleet drawn").length) performance.mark("fleet drawn");
  }

  #node(node, x, y, columns, inks) {
    const { context, size } = this;
    const gap = size > 4 ? 1 : 0.5;
    if (size >= 6) {
      context.fillStyle = inks.link;
      for (const [a, b] of node.machine.joints) {
        const [left, upper] = [a % columns, Math.floor(a / columns)];
        if (b === a + 1 && b % columns) context.fillRect(x + (left + 0.5) * size, y + (upper + 0.3) * size, size, size * 0.3);
        if (b === a + columns) context.fillRect(x + (left + 0.3) * size, y + (upper + 0.5) * size, size * 0.3, size);
      }
    }
    const inset = size >= 6 ? gap + 1 : gap;
    for (let gpu = 0; gpu < node.owners.length; gpu += 1) {
      const isFailed = (node.failed >> gpu) & 1;
      context.fillStyle = isFailed ? inks.failed : this.#ink(node, node.owners[gpu], inks);
      const [left, upper] = [x + (gpu % columns) * size, y + Math.floor(gpu / columns) * size];
      const isShared = !isFailed && node.owners[gpu] === SHARED;
      if (this.colouring === "memory" && !isFailed) {
        this.#memory(node.memory[gpu] ?? -1, left, upper, size - inset, inks);
        continue;
      }
      context.fillRect(left, upper, size - inset, (size - inset) / (isShared ? 2 : 1)); // not by its colour alone
      if (isFailed && size >= 6) {
        context.strokeStyle = inks.paper;
        context.beginPath();
        context.moveTo(left + 1, upper + 1);
        context.lineTo(left + size - inset - 1, upper + size - inset - 1);
        context.stroke();
      }
    }
  }

  /** Fill a cell from below as far as the memory of its GPU is in use; grey where that is not known. */
  #memory(share, x, y, size, inks) {
    this.context.fillStyle = share < 0 ? inks.closed : inks.free;
    this.context.fillRect(x, y, size, size);
    const height = (size * Math.max(0, share)) / 100;
    this.context.fillStyle = inks.gang;
    this.context.fillRect(x, y + size - height, size, height);
  }

  #ink(node, owner, inks) {
    if (owner === FREE) return node.open ? inks.free : inks.closed;
    if (owner === SHARED) return inks.shared;
    if (owner === OTHERS || owner === HIDDEN) return inks.others;
    if (owner === HELD_BY_PLUGIN || owner === HELD_BY_DRIVER) return inks.held;
    const gang = this.fleet.gangs.get(owner);
    if (this.marked && gang?.gang !== this.marked) return inks.faded;
    return this.#hue(this.colouring === "tenant" ? `tenant ${gang?.tenant}` : owner, inks.isDark);
  }

  /** Return the colour of a gang or tenant; those that follow each other are far apart on the wheel. */
  #hue(name, isDark) {
    if (!this.hues.has(name)) this.hues.set(name, 25 + ((this.hues.size * 0.618 + 0.45) % 1) * 310); // no red: that has failed
    return `hsl(${this.hues.get(name).toFixed()} ${isDark ? "45% 58%" : "48% 45%"})`;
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
    return { ...inks, paper, text: page.color, faded: isDark ? "#2c3439" : "#e9ecea", isDark };
  }
}
