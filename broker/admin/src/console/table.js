// Tables whose columns sort, in parts of 100 rows. The order of a table stays until the console is reloaded.

import { el, field, known } from "./dom.js";
import { count } from "./format.js";

export const ROW_COUNT_MAX = 100;
const COLLATOR = new Intl.Collator("en", { numeric: true });
/** The chosen order `{ name, sign }` of each table, by its caption. */
const orders = new Map();
/** The index of the first shown row of each table, by its caption. */
const starts = new Map();

/**
 * Returns a table. Columns are `{ name, of, kind, by }`: `of` returns the cell of a row, and `kind` is "number",
 * "name", "setting", "prose", "action" or absent. Prose and actions do not sort. The others sort by the text of their
 * cells, or by the number that `by` returns. On a small screen, each cell shows the name of its column. A column that
 * is false is left out, and so is one of actions without any.
 */
export function table(caption, offered, rows) {
  const columns = offered.filter((column) => column && (column.kind !== "action" || rows.some(column.of)));
  const order = orders.get(caption);
  const start = starts.get(caption) < rows.length ? starts.get(caption) : 0;

  const redraw = (from, key) => {
    starts.set(caption, from);
    const next = table(caption, columns, rows);
    node.replaceWith(next);
    ([...next.querySelectorAll("button:enabled")].find((button) => button.dataset.key === key) ?? next).focus({ preventScroll: true });
  };
  const sortBy = ({ name, kind }, key) => {
    orders.set(caption, { name, sign: order?.name === name ? -order.sign : kind === "number" ? -1 : 1 });
    redraw(0, key);
  };

  const head = (column) => {
    const { name, kind = "" } = column;
    const [key, sorts] = [`sort ${caption} ${name}`, rows.length > 1 && !["prose", "action"].includes(kind)];
    const direction = sorts && order?.name === name ? (order.sign > 0 ? "ascending" : "descending") : null;
    return el("th", { scope: "col", class: kind, "aria-sort": direction },
      sorts ? el("button", { type: "button", "data-key": key, onclick: () => sortBy(column, key) }, name) : name);
  };
  const cells = (row) =>
    columns.map(({ name, of, kind }) => el("td", { class: kind ?? "", "data-name": name }, el("span", {}, of(row))));
  const shown = ordered(rows, columns, order).slice(start, start + ROW_COUNT_MAX);
  const node = el("div", { class: "scroll", tabIndex: 0, role: "region", "aria-label": caption, "data-key": `table ${caption}` },
    rows.length > ROW_COUNT_MAX && pager(caption, start, rows.length, redraw),
    el("table", {},
      el("caption", { class: "hidden" }, caption),
      el("thead", {}, el("tr", {}, columns.map(head))),
      el("tbody", {}, shown.map((row) => el("tr", {}, cells(row))))));
  return node;
}

/** Returns the column for a field with a number, which may be unknown. */
export function measure(name, key, format = count) {
  return { name, kind: "number", by: (row) => row[key], of: (row) => known(row[key], (value) => format(value, row)) };
}

/** Returns a field that filters a table: its `node`, and `matches`, which says whether one of some texts passes. */
export function textFilter(placeholder, draw) {
  const oninput = () => {
    rewindTables();
    draw();
  };
  const input = el("input", { type: "search", autocomplete: "off", placeholder, oninput });
  const matches = (...texts) => texts.some((text) => text.toLowerCase().includes(input.value.trim().toLowerCase()));
  return { node: field("Filter", input), matches };
}

/** Lets each table begin with its first row again. */
export function rewindTables() {
  starts.clear();
}

/** Returns the buttons that call `redraw` with the start of another part. Unless `isExact`, more rows may follow. */
export function pager(caption, start, total, redraw, isExact = true) {
  const step = (text, from) => {
    const key = `${text} ${caption}`;
    return el("button", { type: "button", class: "small", disabled: from < 0 || from >= total, "data-key": key, onclick: () => redraw(from, key) }, text);
  };
  const range = `${count(start + 1)} to ${count(Math.min(start + ROW_COUNT_MAX, total))}`;
  return el("p", { class: "pager" }, isExact ? `${range} of ${count(total)}` : range,
    step("Previous", start - ROW_COUNT_MAX), step("Next", start + ROW_COUNT_MAX));
}

/** Returns the rows in the chosen order. Unknown values are the last in both directions. */
function ordered(rows, columns, order) {
  const column = columns.find(({ name }) => name === order?.name);
  if (!column) return rows;

  const { by, of, kind } = column;
  const keyOf = (row) => {
    if (by) return by(row) ?? null;
    const text = el("span", {}, of(row)).textContent;
    if (kind !== "number") return text === "–" ? null : text;
    const number = parseFloat(text.replaceAll(",", ""));
    return Number.isNaN(number) ? null : number;
  };
  const compare = ({ key: a }, { key: b }) => {
    if (a === null || b === null) return (a === null) - (b === null);
    return order.sign * (typeof a === "number" ? a - b : COLLATOR.compare(a, b));
  };
  return rows.map((row) => ({ row, key: keyOf(row) })).sort(compare).map(({ row }) => row);
}
