// Writes names on the map. The canvas draws them as text, whatever users have put into them.

import * as names from "./names.js";

export const FONT = "11px system-ui, sans-serif";
export const LINE = 14; // pixels

const SHORTEST = 3; // letters of a name that is cut
const CACHED = 20_000;
const fitted = new Map();

/** Return the name of a gang's workload without its kind, for which a cell is too small. */
export const workloadName = ({ gang }) => names.bare(gang);

/** Return a node's name without its DNS domain. */
export const nodeName = (name) => (/^[\d.]+$/.test(name) ? name : name.split(".")[0]);

/** Return a name that fits a width, or "". Names in a cluster differ most at their end, so the beginning is cut. */
export function fit(context, name, width) {
  const key = `${width} ${name}`;
  if (!fitted.has(key)) {
    if (fitted.size >= CACHED) fitted.clear();
    let [text, length] = [name, Math.min(name.length, Math.ceil(width / 3))];
    for (; length > 1 && context.measureText(text).width > width; length -= 1) text = `…${name.slice(-length)}`;
    fitted.set(key, context.measureText(text).width > width || (text !== name && text.length <= SHORTEST) ? "" : text);
  }
  return fitted.get(key);
}

/** Return where a text would stand on a background of its own, with its upper left corner at a point. */
export const tag = (context, text, x, y) => ({ text, x, y, width: Math.ceil(context.measureText(text).width) + 6 });

export const overlap = (a, b) => a.x < b.x + b.width && b.x < a.x + a.width && Math.abs(a.y - b.y) < LINE;

export function write(context, { text, x, y, width }, background, ink) {
  context.fillStyle = background;
  context.fillRect(x, y, width, LINE);
  context.fillStyle = ink;
  context.fillText(text, x + 3, y + LINE - 3.5);
}
