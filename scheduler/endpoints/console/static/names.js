// The one name that the page has for a gang: its workload as kubectl spells it, such as "job/train".

const MOST = 50_000;
const known = new Map();

/** Take names by the keys of their gangs, `namespace/name`. */
export function learn(byKey) {
  for (const [key, name] of Object.entries(byKey)) known.set(key, name);
  for (const oldest of known.keys()) {
    if (known.size <= MOST) break;
    known.delete(oldest);
  }
}

export const forget = () => known.clear();

export const namespace = (key) => key.split("/")[0];

const after = (text) => text.slice(text.indexOf("/") + 1);

export const of = (key) => known.get(key) ?? `gangplacement/${after(key)}`;

/** Return the name without its kind. */
export const bare = (key) => after(of(key));

export const inFull = (key) => `${of(key)} in namespace ${namespace(key)}`;

/** Take the name of a gang that no list has from what messages call it, such as "Job vision/train". */
export function learnCalled(key, called) {
  const [, kind, name] = called.match(/([A-Z]\w+) [^ /]+\/(\S+)$/) ?? [];
  if (kind && !known.has(key)) known.set(key, `${kind.toLowerCase()}/${name}`);
}
