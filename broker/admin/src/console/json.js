// JSON as one compact line, as indented lines or as a collapsible tree. All are built from the tokens of the original
// text, because JSON.parse would round large numbers, drop duplicate keys and reorder numeric ones. Anyone who can
// produce chooses the content, so the tree's rows are only created when they become visible, and each click adds a
// bounded number of them.

import { el } from "./dom.js";
import { count, counted, visible } from "./format.js";
import { marked, overlaps, unbroken } from "./marks.js";

/** The last string of a truncated text has no closing quote. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*["\\]?|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Rows that an object or array shows at a time. */
const PAGE_ROW_COUNT = 100;
/** Nested values start out expanded as long as the tree stays within this depth and this many rows. */
const OPEN_DEPTH_MAX = 3;
const OPEN_ROW_COUNT_MAX = 40;
/** Values that contain a match start out expanded at any depth, up to this many rows. */
const MATCH_ROW_COUNT_MAX = 1000;
/** Anything nested deeper is shown as plain text. */
const DEPTH_MAX = 32;
const SHOWN_CHARACTERS = 400;

/** Returns whether the text is a valid JSON object or array. */
export function isJson(text) {
  return /^\s*[[{]/.test(text) && parses(text);
}

function parses(text) {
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

/** JSON without whitespace or needless escapes. A value is identified by the index of its first token. */
export class CompactJson {
  text;
  tokens;
  /** The position of each token in `text`, followed by the length of `text`. */
  starts = [0];
  /** The index of each value's last token. */
  ends;

  /** Returns null unless the text is a JSON object, array or string, or with `isCut`, the beginning of one. */
  static parse(text, isCut) {
    if (!/^\s*[[{"]/.test(text)) return null;
    const tokens = text.match(TOKEN);
    // Like the broker, we accept a byte order mark, which is not a token, and Python's NaN and Infinity.
    const standard = tokens.map((token) => (["NaN", "Infinity", "-Infinity"].includes(token) ? "0" : token));
    return (isCut ? beginsJson(standard) : parses(standard.join(" "))) ? new CompactJson(tokens) : null;
  }

  constructor(tokens) {
    this.tokens = tokens.map(unescaped);
    this.text = this.tokens.join("");
    this.ends = new Uint32Array(tokens.length).fill(tokens.length - 1);

    const unclosed = [];
    this.tokens.forEach((token, index) => {
      this.starts.push(this.starts[index] + token.length);
      if (token === "{" || token === "[") unclosed.push(index);
      else this.ends[token === "}" || token === "]" ? unclosed.pop() : index] = index;
    });
  }

  /** Returns the values in an object or an array. */
  children(start) {
    if (!["{", "["].includes(this.tokens[start])) return [];

    const keyTokenCount = this.tokens[start] === "{" ? 2 : 0;
    const children = [];
    for (let at = start + 1; at + keyTokenCount < this.ends[start]; at = this.ends[children.at(-1)] + 2) children.push(at + keyTokenCount);
    return children;
  }

  /** Returns the token of a value's key, if it has one. */
  key(start) {
    return this.tokens[start - 1] === ":" ? this.tokens[start - 2] : undefined;
  }

  /** Returns the range of `text` that has a value and its key. */
  range(start) {
    return [this.starts[this.key(start) ? start - 2 : start], this.starts[this.ends[start] + 1]];
  }

  /** Returns the ranges that a JSON Pointer refers to. There are several if an object has duplicate keys. */
  rangesAt(pointer) {
    let values = [0];
    for (const step of pointer.split("/").slice(1)) {
      const key = step.replaceAll("~1", "/").replaceAll("~0", "~");
      const isNamed = (child, index) => (this.key(child) ? JSON.parse(this.key(child)) : String(index)) === key;
      values = values.flatMap((value) => this.children(value).filter(isNamed));
    }
    return values.map((value) => this.range(value));
  }

  /** Returns a part of `text`, with a colour for each kind of token. */
  coloured(from, to) {
    const nodes = [];
    for (let at = this.starts.findIndex((start) => start > from) - 1; from < to && this.starts[at] < to; at += 1) {
      const piece = this.text.slice(Math.max(from, this.starts[at]), Math.min(to, this.starts[at + 1]));
      const kind = this.kind(at);
      nodes.push(kind ? el("span", { class: kind }, piece) : piece);
    }
    return nodes;
  }

  /** Returns the CSS class of a token, or null for punctuation. */
  kind(at) {
    if (!this.tokens[at].startsWith('"')) return "{}[],:".includes(this.tokens[at]) ? null : "literal";
    return this.tokens[at + 1] === ":" ? "property" : "string";
  }
}

/** Returns whether a truncated text looks like JSON, and not like a log line that starts with a bracket. */
function beginsJson(tokens) {
  const whole = tokens.slice(0, -1);
  if (!whole.every((token) => "{}[],:".includes(token) || parses(token))) return false;
  const shapes = whole.map((token) => ("{}[],:".includes(token) ? token : token.startsWith('"') ? "s" : "v"));
  return !/[sv\]}][sv[{]|[^s]:/.test(`${shapes.join("")}${/^[^{}[\],:]/.test(tokens.at(-1)) ? "v" : tokens.at(-1)}`);
}

/** Replaces the escapes in a string token with their characters, except for those that would be invisible. */
function unescaped(token) {
  if (!token.startsWith('"') || !token.includes("\\")) return token;
  if (parses(token)) return visible(JSON.stringify(JSON.parse(token)));

  // A truncated string may end in the middle of an escape.
  const closed = [token, token.replace(/\\(u[\da-f]{0,3})?$/i, "")].map((text) => `${text}"`).find(parses);
  return closed ? unescaped(closed).slice(0, -1) : token;
}

/** The tree for a whole `CompactJson`. It highlights `ranges`, and starts out expanded down to them. */
export class JsonTree {
  #json;
  #ranges;
  #onfilter;
  #rowCount = 0;

  /** Calls `onfilter` with the path and the token of a field that the user wants to filter by. */
  constructor(json, ranges, label, onfilter) {
    this.#json = json;
    this.#ranges = ranges;
    this.#onfilter = onfilter;
    this.node = el("div", { class: "json", role: "group", "aria-label": label }, this.#row(0, []));
  }

  #row(start, path) {
    const json = this.#json;
    const end = json.ends[start];
    const key = json.key(start) && [this.#clipped(start - 2, start - 2), this.#punctuation(start - 1, ": ")];
    const comma = json.tokens[end + 1] === "," && this.#punctuation(end + 1);
    if (end <= start + 1 || path.length >= DEPTH_MAX) {
      return el("div", {}, key, this.#clipped(start, end), comma, start === end && this.#filterButton(start, path));
    }

    const children = json.children(start).map((child, index) => ({ start: child, step: json.key(child) ?? index }));
    const size = el("span", { class: "quiet" }, counted(children.length, json.tokens[start] === "{" ? "key" : "item"));
    const list = el("div", { class: "children" });
    const populate = () => {
      if (!list.hasChildNodes()) list.append(...this.#firstPage(children, path));
    };
    const isSmall = path.length < OPEN_DEPTH_MAX && this.#rowCount + children.length <= OPEN_ROW_COUNT_MAX;
    const open = path.length === 0 || isSmall || (this.#hasMatch(start) && this.#rowCount < MATCH_ROW_COUNT_MAX);
    if (open) populate();

    const folded = el("span", { class: "folded" }, " ", size, ` ${json.tokens[end]}${comma ? "," : ""}`);
    return el("details", { open, ontoggle: populate }, el("summary", {}, key, this.#punctuation(start), folded),
      list, el("div", {}, this.#punctuation(end), comma));
  }

  /** Returns the first page, or the one that starts at the first match if that comes later. */
  #firstPage(children, path) {
    const first = children.findIndex(({ start }) => this.#hasMatch(start));
    if (first < PAGE_ROW_COUNT) return this.#page(children, path);
    return [revealButton(`Show earlier (${count(first)})`, () => this.#page(children.slice(0, first), path)), ...this.#page(children.slice(first), path)];
  }

  /** Returns one page of rows, followed by a button that adds the next page. */
  #page(children, path) {
    const [shown, rest] = [children.slice(0, PAGE_ROW_COUNT), children.slice(PAGE_ROW_COUNT)];
    this.#rowCount += shown.length;
    const rows = shown.map(({ start, step }) => this.#row(start, [...path, step]));

    if (rest.length === 0) return rows;
    return [...rows, revealButton(`Show more (${count(rest.length)} left)`, () => this.#page(rest, path))];
  }

  #hasMatch(start) {
    return overlaps(this.#ranges, ...this.#json.range(start));
  }

  #punctuation(at, text = this.#json.tokens[at]) {
    const { starts } = this.#json;
    return overlaps(this.#ranges, starts[at], starts[at + 1]) ? el("mark", {}, text) : text;
  }

  /** Returns a key or a value. If it is long, a button stands for the rest, unless that has a match. */
  #clipped(first, last) {
    const { text, starts } = this.#json;
    const [from, to] = [starts[first], starts[last + 1]];
    const part = (start, end) => marked(this.#ranges, start, end, (...piece) => unbroken(text.slice(...piece)));
    const properties = { class: this.#json.kind(first) ?? "literal" };

    const cut = characterStart(text, from + SHOWN_CHARACTERS);
    if (to <= cut || overlaps(this.#ranges, cut, to)) return el("code", properties, part(from, to));
    return el("code", properties, part(from, cut), revealButton(`… ${counted(to - cut, "more character")}`, () => [el("span", {}, part(cut, to))]));
  }

  #filterButton(start, path) {
    const token = this.#json.tokens[start];
    if (path.length === 0 || token.length > SHOWN_CHARACTERS) return null;

    const name = path.map((step) => (typeof step === "string" ? step.slice(1, -1) : step)).join(".");
    return el("button", { type: "button", class: "small plain add-filter", "aria-label": `Filter by ${name}`, onclick: () => this.#onfilter(path, token) });
  }
}

/** Moves a position back if it would cut a surrogate pair in half. */
export function characterStart(text, at) {
  return text.codePointAt(at - 1) > 0xffff ? at - 1 : at;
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
