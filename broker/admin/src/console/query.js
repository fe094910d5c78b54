// The search box of a topic's records. Text that starts like a condition is a filter on JSON fields, and anything else
// is a text search. Only the broker parses a filter, so it also reports the mistakes in one.

import { el, fill } from "./dom.js";

const NAME = String.raw`[\p{L}\p{N}_$@-]+`;
const INDEX = String.raw`\[(?:\d+|"(?:[^"\\]|\\.)*")\]`;
const PATH = String.raw`(?:${NAME}|${INDEX})(?:\.${NAME}|\.?${INDEX})*`;
/** The value must not start with an operator, so that base64 padding and arrows such as `=>` remain text. */
const CONDITION = new RegExp(String.raw`^\s*(${PATH})(?:\s*(?:[=!<>]=|[=<>])\s*[^\s=<>]|\s+contains\s+\S)`, "iu");
const WORD = /^[\p{L}_][\p{L}\p{N}_-]*$/u;
const RESERVED = /^(and|or|not|contains|true|false|null)$/i;

export class SearchBox {
  input = el("input", {
    id: "field-search", type: "search", maxLength: 1000, autocomplete: "off", autocapitalize: "off", spellcheck: false,
    placeholder: "Search for text, or filter: customer.city = Osaka and total > 100", "aria-describedby": "understood",
  });
  /** The line that says how the text was understood. */
  understood = el("span", { id: "understood" });
  /** The mode that the user or the URL chose. It holds for as long as the text starts with the same field. */
  #chosen;

  constructor(query) {
    const mode = query.has("filter") ? "filter" : "search";
    this.input.value = query.get(mode) ?? "";
    this.#chosen = { mode, subject: this.#subject };
  }

  /** Returns `{ search }`, `{ filter }` or nothing, and says which one it is. */
  submit() {
    const text = this.input.value;
    const isCondition = CONDITION.test(text);
    if (this.#chosen?.subject !== this.#subject) this.#chosen = null;
    const mode = this.#chosen?.mode ?? (isCondition ? "filter" : "search");

    this.understood.replaceChildren();
    if (text.trim() === "") return {};

    if (mode === "filter") fill(this.understood, "Filtering by JSON fields. ", this.switchButton("search", "Search as plain text instead"));
    else fill(this.understood, "Searching keys, values and headers for this text. ", isCondition && this.switchButton("filter", "Use as a filter instead"));
    return { [mode]: text };
  }

  /** Returns a button that runs the same text again as a "search" or as a "filter". */
  switchButton(mode, label, kind = "small plain") {
    return el("button", { type: "button", class: kind, onclick: () => this.#run(mode) }, label);
  }

  /** Filters by one field, in addition to the conditions of `filter`. `value` is a JSON token. */
  addCondition(filter, path, value) {
    const word = value.slice(1, -1);
    const isBare = value.startsWith('"') && WORD.test(word) && !RESERVED.test(word);
    this.input.value = `${filter ? `${filter.trim()} and ` : ""}${pathText(path)} = ${isBare ? word : value}`;
    this.#run("filter");
  }

  #run(mode) {
    this.#chosen = { mode, subject: this.#subject };
    this.input.form.requestSubmit();
    this.input.focus();
  }

  get #subject() {
    return CONDITION.exec(this.input.value)?.[1] ?? this.input.value;
  }
}

/** Formats a path, whose steps are array indexes or the JSON tokens of keys. */
function pathText(path) {
  const isBare = (step) => typeof step === "string" && WORD.test(step.slice(1, -1)) && !RESERVED.test(step.slice(1, -1));
  return path.map((step) => (isBare(step) ? `.${step.slice(1, -1)}` : `[${step}]`)).join("").replace(/^\./, "");
}
