// Traces what the console shows: the shapes on its map, and the whole page as SVG. This file is one expression.
{
  async painted() {
    const context = document.getElementById("map").getContext("2d");
    const scroller = document.getElementById("scroller");
    const frame = () => new Promise(requestAnimationFrame);
    const shapes = [];
    const notes = {
      fillRect: (x, y, width, height) => ({ kind: "fill", colour: context.fillStyle, x, y, width, height }),
      strokeRect: (x, y, width, height) => ({ kind: "stroke", colour: context.strokeStyle, x, y, width, height }),
      fillText: (text, x, y) => ({ kind: "text", colour: context.fillStyle, x, y, text, width: context.measureText(text).width }),
    };
    for (const [name, note] of Object.entries(notes)) {
      context[name] = (...values) => {
        if (name === "fillRect" && values[2] === scroller.clientWidth) shapes.length = 0; // a frame begins with its background
        shapes.push(note(...values));
        CanvasRenderingContext2D.prototype[name].apply(context, values);
      };
    }
    scroller.dispatchEvent(new Event("scroll"));
    // A frame that resizes the map is followed by another, so the shapes are final only after two frames without a change.
    for (let quiet = 0; quiet < 2; ) {
      const last = shapes.at(-1);
      await frame();
      quiet = shapes.at(-1) === last ? quiet + 1 : 0;
    }
    for (const name of Object.keys(notes)) delete context[name];
    return shapes;
  },

  /** Return the page down to the end of the map, or only the part of it that a selector names. */
  async drawing(only) {
    const shapes = await this.painted();
    scrollTo(0, 0);
    const bounds = document.querySelector(only || "#fleet").getBoundingClientRect();
    const height = Math.ceil(bounds.bottom) + 16;
    const lines = [];
    const round = (number) => Math.round(number * 10) / 10;
    const escaped = (text) => text.replace(/[&<>]/g, (sign) => `&#${sign.charCodeAt(0)};`);
    const rect = ({ x, y, width, height }, paint) => lines.push(`<rect x="${round(x)}" y="${round(y)}" width="${round(width)}" height="${round(height)}" ${paint}/>`);
    const text = ({ x, y, width }, words, paint) => lines.push(`<text x="${round(x)}" y="${round(y)}" textLength="${round(width)}" lengthAdjust="spacingAndGlyphs" ${paint}>${escaped(words)}</text>`);

    const writeWords = (node, style) => {
      if (style.writingMode === "sideways-lr") {
        const { x, y, width, height: tall } = node.parentElement.getBoundingClientRect();
        const turned = `translate(${round(x + width * 0.7)} ${round(y + tall / 2)}) rotate(-90)`;
        return lines.push(`<text transform="${turned}" text-anchor="middle" font-size="${parseFloat(style.fontSize)}" fill="${style.color}">${escaped(node.data)}</text>`);
      }
      const rows = []; // a text wraps where the browser has wrapped it
      for (let at = 0; at < node.length; at += 1) {
        const range = document.createRange();
        range.setStart(node, at);
        range.setEnd(node, at + 1);
        const box = range.getBoundingClientRect();
        const isSpace = /\s/.test(node.data[at]);
        if (!box.width || box.bottom > height) continue;
        if (!isSpace && rows.at(-1)?.top !== box.top) rows.push({ top: box.top, x: box.x, y: box.top + box.height * 0.8, words: "" });
        const row = rows.at(-1);
        if (row) row.words += node.data[at];
        if (!isSpace) row.width = box.right - row.x;
      }
      const weight = style.fontWeight > 500 ? ' font-weight="bold"' : "";
      for (const row of rows) text(row, row.words.trim(), `font-size="${parseFloat(style.fontSize)}" fill="${style.color}"${weight}`);
    };

    const writeElement = (element) => {
      const [style, box] = [getComputedStyle(element), element.getBoundingClientRect()];
      if (!(style.display === "contents" || element.checkVisibility()) || box.right < 0 || box.top > height) return;
      const has = (side) => parseFloat(style[`border${side}Width`]) > 0 && style[`border${side}Color`] !== "rgba(0, 0, 0, 0)";
      const plain = style.backgroundColor.replace(/color\(srgb (.*)\)/, (_, parts) => `rgb(${parts.split(" ").map((part) => Math.round(part * 255)).join(", ")})`);
      const fill = plain === "rgba(0, 0, 0, 0)" || style.backgroundClip === "text" ? "none" : plain;
      const radius = Math.min(parseFloat(style.borderTopLeftRadius), round(box.height / 2));
      const frame = has("Left") ? ` stroke="${style.borderLeftColor}"` : style.outlineStyle === "solid" && !element.matches(":focus") ? ` stroke="${style.outlineColor}"` : "";
      if (fill !== "none" || frame) rect(box, `rx="${radius}" fill="${fill}"${frame}`);
      if (element.matches(".stub")) rect({ x: box.right - 3.5, y: box.y + box.height / 2 - 3.5, width: 7, height: 7 }, `rx="3.5" fill="${fill}"`);
      if (!frame && has("Top")) rect({ x: box.x, y: box.y, width: box.width, height: 1 }, `fill="${style.borderTopColor}"`);
      if (element.matches("select, input")) {
        const words = element.selectedOptions?.[0].text ?? element.placeholder;
        lines.push(`<text x="${round(box.x + 10)}" y="${round(box.bottom - 10)}" font-size="15" fill="${style.color}">${escaped(words)}</text>`);
        return;
      }
      for (const shape of element.id === "map" ? shapes : []) {
        const moved = { ...shape, x: shape.x + box.x, y: shape.y + box.y };
        if (shape.kind === "text") text(moved, shape.text, `font-size="11" fill="${shape.colour}"`);
        else rect(moved, shape.kind === "fill" ? `fill="${shape.colour}"` : `fill="none" stroke="${shape.colour}" stroke-width="2"`);
      }
      for (const child of element.childNodes) {
        if (child instanceof Text) writeWords(child, style);
        else if (child instanceof Element) writeElement(child);
      }
    };

    const width = document.documentElement.clientWidth;
    const view = only ? { x: round(bounds.x - 12), y: round(bounds.y - 12), width: round(bounds.width + 24), height: round(bounds.height + 24) } : { x: 0, y: 0, width, height };
    rect(view, `fill="${getComputedStyle(only ? document.getElementById("detail") : document.body).backgroundColor}"`);
    writeElement(document.querySelector(only || "body"));
    const head = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="${Object.values(view).join(" ")}"${only ? ` width="${view.width}"` : ""} font-family="DejaVu Sans, Verdana, sans-serif">`;
    return [head, ...lines, "</svg>", ""].join("\n");
  },
}
