// The panel of details: shows the gang, node, tenant or account that the address names, and keeps it up to date.

import * as details from "./details.js";
import { element, part, replace } from "./elements.js";
import { tenant } from "./lists.js";
import * as names from "./names.js";
import { node } from "./node.js";
import { ask } from "./questions.js";
import { usage } from "./usage.js";

const DETAIL_MS = 5000; // the answer about a gang that waits costs the scheduler time,
const ROOM_MS = 30_000; // and a search for victims even more

/** The parts that each kind of address needs. */
const FORMS = { gang: ["NAMESPACE", "KIND", "NAME"], node: ["NAME"], tenant: ["NAME"], usage: [] };

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export class Panel {
  news = null;
  #shown = ""; // the address that the panel is for
  #room = {}; // which gangs would have to end for a waiting gang, as of the last answer
  #revealed = ""; // the address to whose gang the map has scrolled
  #writtenAt = 0;
  #opener = null; // had the focus before the panel, and has it again after
  #waiter = null; // has the focus until the first answer about a new address

  constructor(fleet, drawing) {
    Object.assign(this, { fleet, drawing, element: part("detail") });
  }

  /** Drop what an earlier reader was shown. */
  forget() {
    [this.#shown, this.#room] = ["", {}];
  }

  async show() {
    const [kind, ...parts] = location.hash.slice(2).split("/").map(decoded);
    const isOpen = Object.hasOwn(FORMS, kind);
    const isNew = this.#shown !== location.hash;
    if (!isNew && performance.now() < this.#writtenAt + DETAIL_MS) return;
    this.#writtenAt = performance.now();
    this.#shown = location.hash;
    const wasWithin = this.element.contains(document.activeElement);
    if (isOpen && this.element.hidden) this.#opener = document.activeElement;
    this.element.hidden = !isOpen;
    if (!isOpen && wasWithin) (this.#opener?.isConnected ? this.#opener : part("list")).focus({ preventScroll: true });
    if (isNew) {
      this.#mark("", [], null);
      this.#revealed = "";
    }
    if (isOpen && isNew) {
      this.#write([element("p", {}, "Loading…")]);
      this.#waiter = document.activeElement;
    }
    if (isOpen) await this.#answer(kind, parts);
    this.drawing.draw();
  }

  async #answer(kind, parts) {
    const asked = this.#shown;
    if (FORMS[kind].some((_, at) => !parts[at]) && !(kind === "tenant" && parts.length)) {
      return this.#writeAnswer([element("p", { class: "answer" }, `This address is incomplete. Use the search, or write #/${[kind, ...FORMS[kind]].join("/")}.`)]);
    }
    try {
      for await (const children of this[kind](...parts)) {
        if (asked !== location.hash) return; // another was opened meanwhile
        this.#writeAnswer(children);
      }
    } catch (error) {
      if (![400, 403, 404].includes(error.status)) throw error; // that is not about what was asked for
      if (asked === location.hash) this.#writeAnswer([element("p", { class: "answer" }, error.message)]);
    }
  }

  async *gang(namespace, kind, name) {
    const path = [namespace, kind, name].map(encodeURIComponent).join("/");
    const asked = this.#shown;
    const answer = await ask(`gangs/${path}`);
    if (asked !== this.#shown) return; // the map belongs to what was opened meanwhile
    const key = `${answer.gang.namespace}/${answer.gang.name}`;
    names.learnCalled(key, answer.gang.workload || `${answer.gang.kind.replace("Annotated", "")} ${answer.gang.namespace}/${answer.gang.owner}`);
    const placed = answer.gang.domain && answer.gang.state !== "Ended" ? answer.members.filter((member) => member.node) : [];
    this.#mark(placed.length ? key : "", placed, details.nearest(answer));
    if (this.#revealed !== asked) this.drawing.reveal();
    this.#revealed = asked;
    const isKnown = this.#room.path === path;
    yield details.gang(answer, isKnown ? this.#room.answer : null, this.#colourOf);
    const isFresh = isKnown && this.#room.why === answer.gang.why && performance.now() < this.#room.askedAt + ROOM_MS;
    if (answer.gang.state !== "Waiting" || isFresh) return;
    this.#room = { path, why: answer.gang.why, askedAt: performance.now(), answer: await ask(`room/${path}`) };
    for (const victim of this.#room.answer.clearing?.gangs ?? []) names.learnCalled(victim.gang, victim.workload);
    yield details.gang(answer, this.#room.answer, this.#colourOf);
  }

  async *node(name, gang = "") {
    const answer = await ask(`nodes/${encodeURIComponent(name)}`, gang ? { gang } : {});
    yield node(answer, this.fleet.withheld.get(name), this.#colourOf);
  }

  async *usage(since) {
    yield usage(await ask("usage", { since: since || "7d", by: "tenant" }));
  }

  async *tenant(name) {
    if (this.news) yield tenant(name, this.news, this.fleet);
    else this.#writtenAt = -Infinity; // so that it is written as soon as the lists are
  }

  /** Return the kind and name of the colour that a gang has on the map. */
  #colourOf = (key) => {
    if (this.drawing.colouring === "workload") return ["workload", names.inFull(key)];
    return ["tenant", this.fleet.gangs.values().find(({ gang }) => gang === key)?.tenant ?? names.namespace(key)];
  };

  #mark(key, members, nearest) {
    const byNode = Map.groupBy(members, (member) => member.node).entries();
    const markedDevices = new Map(byNode.map(([name, own]) => [name, own.flatMap((member) => member.devices.map(({ device }) => device))]));
    Object.assign(this.drawing, { marked: key, markedDevices, nearest }).draw();
  }

  #write(children) {
    replace(this.element, [element("a", { href: "#/", id: "close" }, "Close"), ...children]);
  }

  /** Write an answer. The first one gets the focus, and its name says what was asked for and what is so. */
  #writeAnswer(children) {
    const panel = this.element;
    this.#write(children);
    panel.setAttribute("aria-label", [...panel.querySelectorAll("h2, .answer")].map((each) => each.textContent).join(": "));
    if (!this.#waiter) return;
    // A link that opened these details may have gone with the previous ones.
    if ([this.#waiter, document.body].includes(document.activeElement)) panel.focus({ preventScroll: true });
    if (panel.getBoundingClientRect().top < 0) panel.scrollIntoView();
    this.#waiter = null;
  }
}
