// Asks the scheduler. Addresses are relative to the page, which may be behind the proxy of an API server.

import * as clock from "./clock.js";
import { ofTab } from "./memories.js";

const TOKEN = "muster-token";
const TRIES = 20; // a proxy takes any replica; of two, the leader is missed so often in a row once in a million times
const PATIENCE_MS = 30_000;

/** A question without an answer. `wantsToken` where the scheduler itself asks for a token, and no proxy on the way to it. */
export class Refused extends Error {
  constructor(status, detail, wantsToken = false) {
    super(detail);
    Object.assign(this, { status, wantsToken });
  }
}

let tries = TRIES;

/** Return an answer, the leader's where it can be reached. */
export async function ask(path, parameters = {}) {
  let answer;
  for (let left = tries; left > 0; left -= 1) {
    answer = await askAny(path, parameters);
    if (answer.by.leads) {
      tries = TRIES;
      return answer;
    }
  }
  tries = 1; // this way leads to a replica that stands by
  return answer;
}

export const hasToken = () => ofTab.getItem(TOKEN) !== null;

export function useToken(token) {
  ofTab.setItem(TOKEN, token);
}

async function askAny(path, parameters) {
  const address = new URL(`../explain/${path}`, document.baseURI);
  for (const [name, value] of Object.entries(parameters)) address.searchParams.set(name, value);
  const token = ofTab.getItem(TOKEN);
  const headers = token ? { "X-Muster-Token": token } : {};
  const response = await fetch(address, { headers, redirect: "manual", signal: AbortSignal.timeout(PATIENCE_MS) });
  const body = parsed(await response.text());
  const { status } = response;
  if (!response.ok && body.detail) throw new Refused(status, body.detail, [401, 403].includes(status));
  if (!response.ok) throw new Refused(status, foreign(response, body.message));
  if (!body.by) throw new Refused(502, "The response did not come from Muster. Check the address and any proxy.");
  clock.set(body.by.at);
  return body;
}

function parsed(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {}; // a page for people
  }
}

/** Return what to do where a proxy on the way answers. It leads to its own login once somebody's session has ended. */
function foreign({ type, status }, message) {
  if (type === "opaqueredirect" || status === 401) return "A proxy in front of the scheduler requires you to sign in. Reload this page.";
  return message || `The scheduler, or a proxy in front of it, returned status ${status}. Retrying.`;
}
