// What the browser keeps for the page. Where it may keep nothing, as with blocked cookies, the page does until it is closed.

function memory(name) {
  const kept = new Map();
  const ofPage = { getItem: (key) => kept.get(key) ?? null, setItem: (key, value) => kept.set(key, value) };
  try {
    return window[name] ?? ofPage;
  } catch {
    return ofPage;
  }
}

export const ofTab = memory("sessionStorage");
export const ofBrowser = memory("localStorage");
