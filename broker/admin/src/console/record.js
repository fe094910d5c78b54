// One record in a list: a single line, which opens the record's details below it. Its content is always shown as text.

import { Content } from "./content.js";
import { command, el, failure, fill, notice } from "./dom.js";
import { RECORD_BYTES_MAX, copyRecord, copyValue, reread } from "./export.js";
import { bytes, count, time, utcTime } from "./format.js";
import { JsonTree } from "./json.js";
import { subjectHash } from "./schemas.js";

const COPIED_MS = 1500;

/** The last request for a whole record. They run one at a time, because a list can need hundreds of them at once. */
let rereading = Promise.resolve();

/** Returns an empty list for records, in which the arrow keys move between the lines and Escape closes the details. */
export function recordList() {
  const onkeydown = (event) => {
    const item = event.target.closest(".records > li");
    const line = item.querySelector(".line");
    if (event.key === "Escape" && line?.ariaExpanded === "true") {
      line.click();
      line.focus();
    }
    if (event.target !== line || event.altKey || event.ctrlKey || event.metaKey) return;

    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const lines = [...list.querySelectorAll(".line")];
    if (step) lines[lines.indexOf(line) + step]?.focus();
    else if (event.key === "Enter" || event.key === " ") line.click();
    else return;
    event.preventDefault();
  };
  const list = el("ol", { class: "records", onkeydown });
  return list;
}

/**
 * Returns the item of a record. Of the options, `view` is "text", "tree" or "hex", `pattern` finds the text to
 * highlight, and `onfilter` is called with a field that the user wants to filter by.
 */
export function record(topic, row, options) {
  if (!row.unreadable) return new RecordItem(topic, row, options).node;

  const which = row.last_offset > row.offset ? `Offsets ${row.offset} to ${row.last_offset}` : `Offset ${row.offset}`;
  return el("li", {}, notice("bad", `${which} of partition ${row.partition} cannot be shown.`, row.unreadable));
}

class RecordItem {
  #topic;
  #row;
  #options;
  #line = el("div", { class: "line", role: "button", tabIndex: 0, "aria-expanded": "false", onclick: (event) => this.#clicked(event) });
  #detail = null;
  node = el("li", {}, this.#line);

  constructor(topic, row, options) {
    this.#topic = topic;
    this.#row = row;
    this.#options = options;
    this.#drawLine(row);
    if (options.view === "tree") this.#toggle();

    // The list only has the start of a large record, so the match may be in the rest. If that cannot be read, the line
    // stays as it is, and opening it shows the reason.
    const hasMatch = options.pattern || row.matches?.length > 0;
    if (hasMatch && isCut(row) && !this.#line.querySelector("mark")) {
      this.#whole(this.node).then((whole) => whole && this.#drawLine(whole), () => {});
    }
  }

  #clicked({ detail: clickCount }) {
    // Dragging over a line to select its text also ends in a click.
    const selection = getSelection();
    if (clickCount === 0 || selection.isCollapsed || !this.#line.contains(selection.anchorNode)) this.#toggle();
  }

  async #toggle() {
    this.#line.ariaExpanded = String(!this.#detail);
    if (this.#detail) {
      this.#detail.remove();
      this.#detail = null;
      return;
    }

    const detail = (this.#detail = el("div", { class: "detail" }, this.#details(this.#row, isCut(this.#row))));
    this.node.append(detail);
    try {
      const whole = isCut(this.#row) && await this.#whole(detail);
      if (whole) detail.replaceChildren(...this.#details(whole, false));
    } catch (refusal) {
      detail.querySelector(".loading").replaceWith(failure(refusal));
    }

    const box = detail.querySelector(".whole > :is(.json, pre)");
    const mark = box?.querySelector("mark");
    if (mark && mark.offsetTop > box.clientHeight - 40) box.scrollTop = mark.offsetTop - box.clientHeight / 2;
  }

  /** Reads the whole record, unless `node` has left the page by the time it is this record's turn. */
  #whole(node) {
    const whole = rereading.then(() => node.isConnected && reread(this.#topic, this.#row));
    rereading = whole.then(() => {}, () => {});
    return whole;
  }

  #contents({ key, value, headers }) {
    const { pattern, view } = this.#options;
    return {
      key: new Content(key, { pattern }),
      value: new Content(value, { pattern, pointers: this.#row.matches, asHex: view === "hex" }),
      headers: headers.map((header) => Content.ofHeader(header, pattern)),
    };
  }

  #drawLine(row) {
    const { key, value, headers } = this.#contents(row);
    const cell = (name, ...content) => el("span", { class: name }, el("span", { class: "hidden" }, `${name} `), content);
    const [day, clock] = time(row.timestamp).split(/(?<= )/);
    // Headers are only in the details, unless one of them is the reason why the record matches.
    const header = value.ranges.length + key.ranges.length === 0 && headers.find((parts) => parts.some(({ ranges }) => ranges.length > 0));

    this.#line.replaceChildren(el("time", { title: utcTime(row.timestamp) }, clock ? [el("span", { class: "day" }, day), clock] : day),
      cell("partition", String(row.partition)), cell("offset", String(row.offset)), cell("key", key.line()),
      el("span", { class: "body" }, header && el("span", { class: "header" }, header[0].line(), "=", header[1].line()),
        el("span", { class: "value" }, value.line())));
  }

  #details(row, isLoading) {
    const [topic, { partition, offset }] = [this.#topic, row];
    const { key, value, headers } = this.#contents(row);
    const label = `Value at offset ${offset}`;
    const said = el("div", { "aria-live": "polite" });
    const copier = (name, copy) => copyButton(name, `Copy the ${name} at offset ${offset}`, () => copy(topic, row), said);

    const shown = el("div", { class: "whole" },
      value.json && !row.value.cut ? new JsonTree(value.json, value.ranges, label, this.#options.onfilter).node : value.block(label),
      schemaError(row.value), isLoading && el("p", { class: "quiet loading" }, "Loading the rest…"),
      !isLoading && isCut(row) && el("p", { class: "quiet" }, `Only the first ${bytes(RECORD_BYTES_MAX)} are shown. To see the whole record, run `,
        command(`ouzel consume ${topic} --partition ${partition} --from ${offset} --count 1`)));
    const about = el("div", { class: "about" },
      el("div", { class: "buttons" }, row.value?.bytes > 0 && copier("value", copyValue), copier("record", copyRecord)), said,
      pairs("Record", [
        ["Key", [key.block(), schemaError(row.key)]],
        ["Partition", String(partition)],
        ["Offset", String(offset)],
        ["Timestamp", [utcTime(row.timestamp), String(row.timestamp)].map((text) => text && el("div", { class: "unit" }, text))],
        ["Key size", row.key && bytes(row.key.bytes)],
        ["Value size", row.value && bytes(row.value.bytes)],
        ["Key schema", schemaLink(`${topic}-key`, row.key)],
        ["Value schema", schemaLink(`${topic}-value`, row.value)],
      ]),
      headers.length > 0 && [el("h3", {}, "Headers"), pairs("Headers", headers.map((parts) => parts.map((part) => part.block())))],
      row.headers_left_out > 0 && el("p", { class: "quiet" }, `and ${count(row.headers_left_out)} more`));
    return [shown, about];
  }
}

function isCut({ key, value, headers }) {
  return Boolean(key?.cut || value?.cut || headers.some((header) => header.key.cut || header.value?.cut));
}

/** Returns a list of names and values, without the pairs that have no value. */
function pairs(label, rows) {
  return el("dl", { "aria-label": label }, rows.map(([name, value]) => (value ? [el("dt", {}, name), el("dd", {}, value)] : null)));
}

/** Returns a button that confirms a copy for a moment, or shows the failure in `said`. */
function copyButton(name, label, copy, said) {
  const text = `Copy ${name}`;
  const onclick = async () => {
    try {
      await copy();
      fill(said);
      button.textContent = "Copied";
      setTimeout(() => { button.textContent = text; }, COPIED_MS);
    } catch (refusal) {
      fill(said, failure(refusal));
    }
  };
  const button = el("button", { type: "button", class: "small", "aria-label": label, onclick }, text);
  return button;
}

/** Returns the format and the schema id of a decoded key or value, as a link to that version of its subject. */
function schemaLink(subject, part) {
  const { id, format } = part?.schema ?? {};
  return format && el("a", { class: "badge", href: subjectHash(subject, { id }) }, `${format} #${id}`);
}

function schemaError(part) {
  const { id, error } = part?.schema ?? {};
  return error && el("p", { class: "hint" }, `Could not decode with schema ${id}: ${error}`);
}
