// Highlights for the matches of a search. The broker only says which records match, so the text is found again here.
// A range is `[from, to]` in a displayed text, without `to` itself.

import { el } from "./dom.js";
import { visible } from "./format.js";

/** Anyone who can produce chooses the content, so one text gets a bounded number of elements. */
const RANGE_COUNT_MAX = 200;
const UNBROKEN_CHARACTERS_MAX = 20_000;

/** Returns a pattern that finds the search in plain text and in compact JSON, whichever way either is escaped. */
export function searchPattern(search) {
  const literal = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  const quoted = (text) => visible(JSON.stringify(text).slice(1, -1));
  const unescaped = visible(search.replace(/\\u([\da-f]{4})/gi, (_, code) => String.fromCharCode(parseInt(code, 16))).replaceAll("\\/", "/"));
  // Compact JSON has no whitespace between its tokens, but its strings may have some next to the same characters.
  const spaced = unescaped.split(/(?<=[{}[\],:"])\s+|\s+(?=[{}[\],:"])/).filter(Boolean).map(literal).join("\\s*");
  return new RegExp([literal(search), literal(quoted(search)), spaced].filter(Boolean).join("|"), "giu");
}

/** Returns the ranges in which a pattern matches. Without a pattern there are none. */
export function rangesOf(text, pattern) {
  const ranges = [];
  for (const { index, 0: found } of pattern ? text.matchAll(pattern) : []) {
    if (ranges.push([index, index + found.length]) === RANGE_COUNT_MAX) break;
  }
  return ranges;
}

/** Sorts ranges, and joins those that overlap or touch. */
export function merged(ranges) {
  const result = [];
  for (const [from, to] of ranges.toSorted((a, b) => a[0] - b[0])) {
    const last = result.at(-1);
    if (last && from <= last[1]) last[1] = Math.max(last[1], to);
    else result.push([from, to]);
  }
  return result.slice(0, RANGE_COUNT_MAX);
}

export function overlaps(ranges, from, to) {
  return ranges.some((range) => range[0] < to && from < range[1]);
}

/** Returns the nodes for a part of a text, with a <mark> for each range. `draw(from, to)` creates each piece. */
export function marked(ranges, from, to, draw) {
  const nodes = [];
  let at = from;
  for (const range of ranges) {
    const [start, end] = [Math.max(at, range[0]), Math.min(to, range[1])];
    if (start >= end) continue;
    nodes.push(draw(at, start), el("mark", {}, draw(start, end)));
    at = end;
  }
  return [nodes, draw(at, to)];
}

/** Returns a text that can wrap, but not in the middle of a number. */
export function unbroken(text) {
  if (text.length > UNBROKEN_CHARACTERS_MAX) return text;
  return text.split(/(-?\d(?:[.,:-]?\d){1,40})/).map((part, index) => (index % 2 ? el("span", { class: "unit" }, part) : part));
}
