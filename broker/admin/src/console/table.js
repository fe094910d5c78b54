// Tables whose columns sort. The order of a table stays while its page is refreshed, and until the console is reloaded.

import { el } from "./dom.js";

const COLLATOR = new Intl.Collator("en", { numeric: true });
/** The chosen order `{ name, sign }` of each table, by its caption. */
const orders = new Map();

/**
 * Returns a table. Columns are `{ name, of, kind, by }`: `of` returns the cell of a row, and `kind` is "number",
 * "name", "setting", "prose", "action" or absent. Prose and actions do not sort. The others sort by the text of their
 * cells, or by the number that `by` returns. On a small screen, each cell shows the name of its column.
 */
export function table(caption, columns, rows) {
  const order = orders.get(caption);
  const sortBy = ({ name, kind }, key) => {
    orders.set(caption, { name, sign: order?.name === name ? -order.sign : kind === "number" ? -1 : 1 });
    const sorted = table(caption, columns, rows);
    node.replaceWith(sorted);
    [...sorted.querySelectorAll("th button")].find((button) => button.dataset.key === key).focus();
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
  const lines = rows.map((row) => ({ row, line: el("tr", {}, cells(row)) }));
  const node = el("div", { class: "scroll", tabIndex: 0, role: "region", "aria-label": caption, "data-key": `table ${caption}` },
    el("table", {},
      el("caption", { class: "hidden" }, caption),
      el("thead", {}, el("tr", {}, columns.map(head))),
      el("tbody", {}, ordered(lines, columns, order).map(({ line }) => line))));
  return node;
}

/** Returns the lines in the chosen order. Unknown values are the last in both directions. */
function ordered(lines, columns, order) {
  const index = columns.findIndex(({ name }) => name === order?.name);
  if (index < 0) return lines;
  const { by, kind } = columns[index];
  const keyOf = ({ row, line }) => {
    if (by) return by(row) ?? null;
    const text = line.children[index].textContent;
    if (kind !== "number") return text === "–" ? null : text;
    const number = parseFloat(text.replaceAll(",", ""));
    return Number.isNaN(number) ? null : number;
  };
  const compare = ({ key: a }, { key: b }) => {
    if (a === null || b === null) return (a === null) - (b === null);
    return order.sign * (typeof a === "number" ? a - b : COLLATOR.compare(a, b));
  };
  return lines.map((line) => ({ ...line, key: keyOf(line) })).sort(compare);
}
