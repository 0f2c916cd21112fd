// The colours of tenants and workloads. Their hues go from orange to blue: red means failed, and magenta means shared.

const [FIRST_HUE, LAST_HUE] = [40, 220];

/** Hue, saturation and lightness of the first ones, which people can tell apart best. */
const FIRST = [[217, 62, 46], [40, 95, 35], [140, 55, 27], [186, 90, 32], [78, 70, 33], [228, 55, 28], [42, 45, 22], [172, 60, 17]];

const turns = { tenant: new Map(), workload: new Map() };

/** Return the colour of a tenant or workload in the light and the dark theme. It lasts until the page is reloaded. */
export function of(kind, name, opacity = 1) {
  if (!turns[kind].has(name)) turns[kind].set(name, turns[kind].size);
  const turn = turns[kind].get(name);
  const [hue, saturation, light] = FIRST[turn] ?? [Math.round(FIRST_HUE + ((turn * 0.618) % 1) * (LAST_HUE - FIRST_HUE)), 58, 37 - (turn % 3) * 6];
  return [`hsl(${hue} ${saturation}% ${light}% / ${opacity})`, `hsl(${hue} ${saturation - 10}% ${Math.min(80, 95 - light * 0.9).toFixed()}% / ${opacity})`];
}

export const inBothThemes = (kind, name, opacity) => `light-dark(${of(kind, name, opacity).join(", ")})`;

/** Give an element the background of a tenant or workload, and return it. */
export function paint(element, name, opacity = 1, kind = "tenant") {
  element.style.background = inBothThemes(kind, name, opacity);
  return element;
}
