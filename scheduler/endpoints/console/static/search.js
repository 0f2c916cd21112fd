// Finds a workload, node or tenant by its name.

import { address, element, gangAddress } from "./elements.js";
import * as names from "./names.js";

const SUGGESTED = 20;
const NO_MATCH = "No match. To open a workload that is not listed, enter namespace/name.";

/** Return how well a candidate matches, the best being 0, or -1. A whole name beats a beginning, and that a part. */
function rank({ label, spellings }, wanted) {
  const all = [label, ...spellings].map((each) => each.toLowerCase());
  const tests = [(each) => each === wanted, (each) => each.startsWith(wanted), (each) => each.includes(wanted)];
  return tests.findIndex((test) => all.some(test));
}

export class Search {
  news = null;

  constructor(field, suggestions, fleet) {
    Object.assign(this, { field, suggestions, fleet });
    field.addEventListener("input", (event) => this.#suggest(event));
    field.addEventListener("keydown", (event) => event.key === "Enter" && this.#submit());
  }

  /** Return all that can be found. Of equally good matches, the first one wins. */
  #candidates() {
    const { tenants = [], queue = [], names: listed = {}, table } = this.news ?? {};
    const keys = [...queue.map((row) => `${row.namespace}/${row.gang}`), ...this.fleet.running().map(({ gang }) => gang), ...Object.keys(listed), ...(table?.rows ?? []).map(({ gang }) => gang)];
    const ofGang = (key) => ({ label: names.inFull(key), spellings: [names.of(key), names.bare(key), `${names.namespace(key)}/${names.bare(key)}`, key], href: gangAddress(key) });
    const named = (kind, name) => ({ label: `${kind} ${name}`, spellings: [name], href: address(kind, name) });
    return [...tenants.map(({ tenant }) => named("tenant", tenant)), ...[...new Set(keys)].map(ofGang), ...this.fleet.nodes.map(({ name }) => named("node", name))];
  }

  #matches(wanted) {
    const ranked = wanted ? this.#candidates().map((each) => ({ ...each, rank: rank(each, wanted.toLowerCase()) })) : [];
    return ranked.filter((each) => each.rank >= 0).sort((a, b) => a.rank - b.rank);
  }

  #suggest({ inputType = "insertReplacementText" }) {
    this.field.setCustomValidity("");
    const matches = this.#matches(this.field.value.trim());
    const labels = [...new Set(matches.map(({ label }) => label))].slice(0, SUGGESTED);
    this.suggestions.replaceChildren(...labels.map((value) => element("option", { value })));
    // Only a suggestion that was picked opens at once. A typed name may be the beginning of a longer one.
    if (inputType === "insertReplacementText" && matches[0]?.label === this.field.value) this.#open(matches[0].href);
  }

  #submit() {
    const wanted = this.field.value.trim();
    if (!wanted) return;
    const [best] = this.#matches(wanted);
    const [, first] = wanted.match(/^([^\s/]+)\/[^\s/]+$/) ?? [];
    // The lists are short, but the scheduler knows all gangs.
    const isKey = first && !this.#candidates().some(({ label }) => label.startsWith(`${first.toLowerCase()}/`));
    if (isKey && best?.rank !== 0) return this.#open(gangAddress(wanted));
    if (best) return this.#open(best.href);
    this.field.setCustomValidity(NO_MATCH);
    this.field.reportValidity();
  }

  #open(href) {
    this.field.value = "";
    this.suggestions.replaceChildren();
    this.field.blur();
    location.hash = href;
  }
}
