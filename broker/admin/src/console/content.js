// A key, a value or a header as the console displays it: as compact JSON, text or hex, with its matches highlighted.

import { badge, el } from "./dom.js";
import { hexDump, hexOf } from "./format.js";
import { CompactJson, characterStart } from "./json.js";
import { marked, merged, rangesOf, unbroken } from "./marks.js";

/** The characters that a line has on either side of its first match, which is more than a wide screen shows. */
const LINE_CHARACTERS = 240;
/** The characters after a match that stay visible when the start of the line has to give way. */
const CONTEXT_CHARACTERS = 12;
/** The layout of `hexDump`: the length of a line, and the columns in which its digits and its characters start. */
const DUMP = { width: 74, digits: 8, characters: 57 };
const LINE_BREAKS = { "\n": "↵", "\r": "␍", "\t": " ", "\u2028": "↵", "\u2029": "↵" };

export class Content {
  /** The `CompactJson`, if the content is JSON. */
  json = null;
  /** The hex digits, if it is displayed as bytes. Its ranges then count bytes. */
  hex;
  text;
  ranges;
  #part;

  /** Takes a field of the records API, and the search pattern or the JSON Pointers to highlight. */
  constructor(part, { pattern, pointers = [], asHex = false } = {}) {
    this.#part = part;
    this.hex = part?.hex ?? (asHex && part && !part.schema?.format ? hexOf(part.text) : undefined);
    if (this.hex !== undefined) {
      this.text = this.hex.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)));
    } else {
      this.json = CompactJson.parse(part?.text ?? "", part?.cut);
      this.text = this.json?.text ?? part?.text ?? "";
    }
    this.ranges = merged([...rangesOf(this.text, pattern), ...pointers.flatMap((pointer) => this.json?.rangesAt(pointer) ?? [])]);
  }

  /** Returns the name and the value of a header. The broker matches them as `name=value`, so a match can span both. */
  static ofHeader({ key, value }, pattern) {
    const [name, content] = [new Content(key), new Content(value, { pattern })];
    const start = name.text.length + 1;
    const ranges = rangesOf(`${name.text}=${content.text}`, pattern);
    name.ranges = ranges.filter(([from]) => from < start - 1).map(([from, to]) => [from, Math.min(to, start - 1)]);
    content.ranges = ranges.filter(([, to]) => to > start).map(([from, to]) => [Math.max(0, from - start), to - start]);
    return [name, content];
  }

  /**
   * Returns one line. It is split at the first match, so that the style sheet can cut off its start instead of its end
   * whenever the match would otherwise be out of sight, at any width.
   */
  line() {
    if (!this.#part?.bytes) return this.#absent();

    const { text, ranges } = this;
    const split = ranges[0]?.[0] ?? 0;
    const [from, to] = [Math.max(0, split - LINE_CHARACTERS), Math.min(text.length, split + LINE_CHARACTERS)].map((at) => characterStart(text, at));
    const draw = (start, end) => this.json?.coloured(start, end) ?? this.#plain(start, end);
    const rest = el("span", { class: "rest" }, marked(ranges, split, to, draw), (to < text.length || this.#part.cut) && "…");
    const kind = this.hex !== undefined && badge("hex");
    if (split === 0) return [kind, el("code", { class: "clipped" }, rest)];

    const widthUpTo = (end) => `${(end - split) * (kind ? 3 : 1) + 1}ch`;
    rest.style.setProperty("--wanted", widthUpTo(ranges.at(-1)[1] + CONTEXT_CHARACTERS));
    rest.style.setProperty("--length", widthUpTo(to));
    return [kind, el("code", { class: "clipped" }, el("span", { class: "lead" }, el("bdi", { dir: "ltr" }, from > 0 && "…", draw(from, split))), rest)];
  }

  /** Returns all of the content, as text that wraps or as a hex dump. */
  block(label) {
    if (!this.#part?.bytes) return this.#absent();

    const isHex = this.hex !== undefined;
    const text = isHex ? hexDump(this.hex) : this.text;
    const draw = (from, to) => (isHex ? text.slice(from, to) : unbroken(text.slice(from, to)));
    return el("pre", { class: isHex ? "hex" : "", tabIndex: label ? 0 : null, "aria-label": label },
      marked(isHex ? this.#dumpRanges() : this.ranges, 0, text.length, draw), this.#part.cut && " …");
  }

  #absent() {
    return badge(this.#part === null ? "null" : "empty");
  }

  #plain(from, to) {
    if (this.hex !== undefined) return this.hex.slice(2 * from, 2 * to).replace(/../g, "$& ");
    return this.text.slice(from, to).replace(/[\n\r\t\u2028\u2029]/g, (character) => LINE_BREAKS[character]);
  }

  /** Returns the ranges of a hex dump that have the digits and the characters of the matching bytes. */
  #dumpRanges() {
    const ranges = [];
    for (const [from, to] of this.ranges) {
      for (let row = Math.floor(from / 16); 16 * row < to; row += 1) {
        const [line, first, end] = [row * DUMP.width, Math.max(0, from - 16 * row), Math.min(16, to - 16 * row)];
        ranges.push([line + DUMP.digits + 3 * first, line + DUMP.digits + 3 * end - 1], [line + DUMP.characters + first, line + DUMP.characters + end]);
      }
    }
    return merged(ranges);
  }
}
