// One record in a list. Its content is always shown as text.

import { badge, command, el, failure, fill, notice } from "./dom.js";
import { RECORD_BYTES_MAX, copyRecord, copyValue, reread } from "./export.js";
import { bytes, count, hexDump, hexOf, time, utcTime } from "./format.js";
import { JsonTree, coloured, isJson } from "./json.js";
import { subjectHash } from "./schemas.js";

/** Longer values are shown in part at first. */
const SHOWN_CHARACTERS = 400;
const COPIED_MS = 1500;

/** Returns the item of a record. `view` is "text", "tree" or "hex". */
export function record(topic, row, view) {
  if (row.unreadable) {
    const which = row.last_offset > row.offset ? `Offsets ${row.offset} to ${row.last_offset}` : `Offset ${row.offset}`;
    return el("li", {}, notice("bad", `${which} of partition ${row.partition} cannot be shown.`, row.unreadable));
  }
  const cell = (name, ...content) => el("span", { class: name }, el("span", { class: "label" }, `${name} `), content);
  const said = el("div", { "aria-live": "polite" });
  const copier = (name, copy) => copyButton(name, `Copy the ${name} at offset ${row.offset}`, () => copy(topic, row), said);
  return el("li", {}, el("time", { title: utcTime(row.timestamp) }, time(row.timestamp)),
    cell("partition", String(row.partition)), cell("offset", String(row.offset)),
    cell("key", short(row.key), row.key?.schema && [" ", schemaLink(`${topic}-key`, row.key)]),
    el("div", { class: "body" }, valueOf(topic, row, view), headers(row), said),
    cell("copy", row.value?.bytes > 0 && copier("value", copyValue), copier("record", copyRecord)));
}

/** Returns a button that confirms a copy for a moment, or shows the failure in `said`. */
function copyButton(name, label, copy, said) {
  const onclick = async () => {
    try {
      await copy();
      fill(said);
      button.textContent = "copied";
      setTimeout(() => { button.textContent = name; }, COPIED_MS);
    } catch (refusal) {
      fill(said, failure(refusal));
    }
  };
  const button = el("button", { type: "button", class: "small plain", "aria-label": label, onclick }, name);
  return button;
}

/** Returns the value in part, with a button for all of it. */
function valueOf(topic, row, view) {
  if (!row.value?.bytes) return el("p", { class: "value" }, short(row.value));
  const { partition, offset } = row;
  const node = el("div", { class: "value" });
  const toggle = async (isOpen) => {
    try {
      draw(isOpen && row.value.cut ? (await reread(topic, row)).value : row.value, isOpen);
    } catch (refusal) {
      fill(node, failure(refusal));
    }
  };
  const draw = (value, isOpen) => {
    const { id, format, error } = value.schema ?? {};
    const isHex = value.hex !== undefined || (view === "hex" && !format);
    const json = !isHex && !value.cut && isJson(value.text);
    const isTree = json && (isOpen || view === "tree");
    const text = isHex ? hexDump(value.hex ?? hexOf(value.text)) : value.text;
    const isCut = !isOpen && !isTree && (value.cut || text.length > SHOWN_CHARACTERS);
    const start = text.slice(0, SHOWN_CHARACTERS);
    // A hex dump is cut between lines, because half of a byte reads as another byte.
    const part = !isCut ? text : isHex ? start.replace(/\n.*$/, "\n…") : `${start} …`;
    const action = isOpen ? "Collapse" : json ? !isTree && "Expand" : isCut && `Show all ${bytes(value.bytes)}`;
    const label = `Value at offset ${offset}`;
    fill(node, !isTree && el("pre", { class: isHex ? "hex" : "", tabIndex: 0, "aria-label": label }, json ? coloured(part) : part),
      schemaLink(`${topic}-value`, value),
      action && el("button", { type: "button", class: "small plain", "data-key": "toggle", onclick: () => toggle(!isOpen) }, action),
      // The tree follows its button, so that Tab moves into it after expanding.
      isTree && new JsonTree(text, label).node,
      error && el("p", { class: "hint" }, `Could not decode with schema ${id}: ${error}`),
      isOpen && value.cut && el("p", { class: "quiet" }, `Only the first ${bytes(RECORD_BYTES_MAX)} are shown. To see the whole record, run `,
        command(`ouzel consume ${topic} --partition ${partition} --from ${offset} --count 1`)));
  };
  draw(row.value, false);
  return node;
}

/** Returns the format and the schema id of a decoded key or value, as a link to that version of its subject. */
function schemaLink(subject, part) {
  const { id, format } = part?.schema ?? {};
  return format && el("a", { class: "badge", href: subjectHash(subject, { id }) }, `${format} #${id}`);
}

function headers({ headers: some, headers_left_out: more }) {
  if (some.length === 0) return null;
  return el("ul", { class: "headers", "aria-label": "Headers" },
    some.map(({ key, value }) => el("li", {}, el("span", { class: "name" }, short(key)), " ", short(value))),
    more > 0 && el("li", {}, `and ${count(more)} more`));
}

/** Returns a key or a header on one line. */
function short(part) {
  if (part === null) return badge("null");
  if (part.bytes === 0) return badge("empty");
  const text = part.text ?? `0x${part.hex}`;
  const isCut = part.cut || text.length > SHOWN_CHARACTERS;
  return el("code", {}, text.slice(0, SHOWN_CHARACTERS) + (isCut ? ` … (${bytes(part.bytes)})` : ""));
}
