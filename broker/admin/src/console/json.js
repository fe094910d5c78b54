// JSON as indented lines or as a collapsible tree. Both are built from the tokens of the original text, because parsing
// would round large numbers, drop duplicate keys and reorder numeric ones. Anyone who can produce chooses the content,
// so the tree's rows are only created when they become visible, and each click adds a bounded number of them.

import { el } from "./dom.js";
import { count, counted } from "./format.js";

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Rows that an object or array shows at a time. */
const PAGE_ROW_COUNT = 100;
/** Nested values start out expanded as long as the tree stays within this depth and this many rows. */
const OPEN_DEPTH_MAX = 3;
const OPEN_ROW_COUNT_MAX = 40;
/** Anything nested deeper is shown as plain text. */
const DEPTH_MAX = 32;
const SHOWN_CHARACTERS = 400;

/** Returns whether the text is a valid JSON object or array. */
export function isJson(text) {
  if (!/^\s*[[{]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Returns JSON text in which names and strings have colours. */
export function coloured(text) {
  return text.split(/("(?:[^"\\]|\\.)*":?)/)
    .map((part, index) => (index % 2 ? el("span", { class: part.endsWith(":") ? "property" : "string" }, part) : part));
}

/** Pretty-prints a text that passes `isJson`, and returns up to `countMax` lines. */
export function indentedLines(text, countMax) {
  const lines = [];
  let [depth, previous] = [0, ","];
  for (const [token] of text.matchAll(TOKEN)) {
    const [hasOpened, closes] = ["{[".includes(previous), "}]".includes(token)];
    depth += hasOpened - closes;
    // An empty object or array stays on one line.
    if (previous === "," || hasOpened !== closes) {
      if (lines.length === countMax) break;
      lines.push("  ".repeat(Math.min(depth, DEPTH_MAX)));
    }
    lines[lines.length - 1] += token === ":" ? ": " : token;
    previous = token;
  }
  return lines;
}

/** The tree for a text that passes `isJson`. A value is identified by the index of its first token. */
export class JsonTree {
  #tokens;
  /** The index of each value's last token. */
  #ends;
  #rowCount = 0;

  constructor(text, label) {
    this.#tokens = text.match(TOKEN);
    this.#ends = new Uint32Array(this.#tokens.length);
    const unclosed = [];
    this.#tokens.forEach((token, index) => {
      if (token === "{" || token === "[") unclosed.push(index);
      else this.#ends[token === "}" || token === "]" ? unclosed.pop() : index] = index;
    });

    this.node = el("div", { class: "json", role: "group", "aria-label": label }, this.#row(0, 0));
  }

  #row(start, depth) {
    const tokens = this.#tokens;
    const end = this.#ends[start];
    const key = tokens[start - 1] === ":" && [clipped("property", tokens[start - 2]), ": "];
    const comma = tokens[end + 1] === "," ? "," : "";
    if (end <= start + 1 || depth >= DEPTH_MAX) {
      const text = tokens.slice(start, end + 1).join("");
      return el("div", {}, key, clipped(text.startsWith('"') ? "string" : "literal", text), comma);
    }

    const children = this.#children(start);
    const size = el("span", { class: "quiet" }, counted(children.length, tokens[start] === "{" ? "key" : "item"));
    const list = el("div", { class: "children" });
    const populate = () => {
      if (!list.hasChildNodes()) list.append(...this.#page(children, 0, depth + 1));
    };
    const open = depth === 0 || (depth < OPEN_DEPTH_MAX && this.#rowCount + children.length <= OPEN_ROW_COUNT_MAX);
    if (open) populate();

    return el("details", { open, ontoggle: populate },
      el("summary", {}, key, tokens[start], el("span", { class: "folded" }, " ", size, ` ${tokens[end]}${comma}`)),
      list, el("div", {}, tokens[end], comma));
  }

  #children(start) {
    const keyTokenCount = this.#tokens[start] === "{" ? 2 : 0;
    const children = [];
    for (let at = start + 1; at < this.#ends[start]; at = this.#ends[children.at(-1)] + 2) children.push(at + keyTokenCount);
    return children;
  }

  /** Returns one page of rows, followed by a button that adds the next page. */
  #page(children, from, depth) {
    const shown = children.slice(from, from + PAGE_ROW_COUNT);
    this.#rowCount += shown.length;
    const rows = shown.map((child) => this.#row(child, depth));

    const next = from + shown.length;
    if (next === children.length) return rows;
    return [...rows, revealButton(`Show more (${count(children.length - next)} left)`, () => this.#page(children, next, depth))];
  }
}

/** Returns a key or a value, with a button for the rest if it is long. */
function clipped(kind, text) {
  if (text.length <= SHOWN_CHARACTERS) return el("code", { class: kind }, text);

  // Don't cut a surrogate pair in half.
  const start = text.slice(0, SHOWN_CHARACTERS).replace(/[\ud800-\udbff]$/, "");
  const rest = text.slice(start.length);
  return el("code", { class: kind }, start, revealButton(`… ${counted(rest.length, "more character")}`, () => [el("span", {}, rest)]));
}

/** Returns a button that replaces itself with new elements, and passes the keyboard focus on to them. */
function revealButton(text, create) {
  const onclick = () => {
    const nodes = create();
    button.replaceWith(...nodes);
    const first = nodes[0].querySelector("summary") ?? Object.assign(nodes[0], { tabIndex: -1 });
    first.focus({ preventScroll: true });
  };
  const button = el("button", { type: "button", class: "small plain", onclick }, text);
  return button;
}
