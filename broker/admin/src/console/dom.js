// Elements, and the parts that all pages share. Text is always inserted as text: the console never turns a string into
// markup.

/**
 * Creates an element from its properties and attributes, then its children: nodes, text, or lists of them. Skips null.
 */
export function el(name, properties = {}, ...children) {
  const node = document.createElement(name);
  for (const [key, value] of Object.entries(properties)) {
    if (value === null || value === undefined) continue;
    if (key.startsWith("on")) node.addEventListener(key.slice(2), value);
    else if (key === "class") node.className = value;
    else if (key in node) node[key] = value;
    else node.setAttribute(key, value);
  }
  node.append(...flat(children));
  return node;
}

function flat(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

/**
 * Replaces the content of a node, unless it would look the same: the reader's selection and scroll position then stay.
 * If an element in the node had the focus, the new element with the same key gets it.
 */
export function fill(node, ...children) {
  node.removeAttribute("aria-busy");
  const after = flat(children).map((child) => (child instanceof Node ? child : document.createTextNode(child)));
  const isSame = (child, index) => child === after[index] || child.isEqualNode(after[index]);
  if (node.childNodes.length === after.length && [...node.childNodes].every(isSame)) return;
  const focused = node.contains(document.activeElement) ? document.activeElement.dataset.key : undefined;
  node.replaceChildren(...after);
  if (focused) [...node.querySelectorAll("[data-key]")].find((other) => other.dataset.key === focused)?.focus();
}

/** Returns a placeholder for a part of a page that is still loading. */
export function pending(what) {
  return el("div", { class: "part", "aria-busy": "true" }, el("p", { class: "quiet" }, `Loading ${what}…`));
}

/** Returns a sentence in a box: `kind` is empty, bad or good. */
export function notice(kind, what, why = "") {
  return el("p", { class: `notice ${kind}`, role: kind === "bad" ? "alert" : null }, el("strong", {}, what), why && withCode(` ${why}`));
}

/** Returns a notice for each setting that the broker does not obey as written. A null stands for no warning. */
export function warningNotices(messages) {
  return messages.filter(Boolean).map((message) => notice("busy", "Warning:", `${message}.`));
}

/** Returns the notice for a refusal or an error. */
export function failure({ what, why, message }) {
  return notice("bad", what ?? message, why);
}

/** Returns the text that replaces an empty list, with a hint. */
export function empty(what, ...how) {
  return el("div", { class: "empty" }, el("p", {}, el("strong", {}, what)), el("p", { class: "quiet" }, how));
}

/** Returns a link that keeps its focus when the page around it is drawn again. */
export function link(href, text) {
  return el("a", { href, "data-key": href }, text);
}

/** Returns a command line to copy. */
export function command(text) {
  return el("code", { class: "command" }, text);
}

/** Returns a list of names and values. */
export function facts(pairs) {
  return el("dl", { class: "facts" },
    pairs.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value))));
}

/** Returns a control of a form with its label. `hint` describes the control. */
export function field(label, control, hint) {
  control.id = control.id || `field-${label.toLowerCase().replaceAll(/[^a-z]+/g, "-")}`;
  const hintId = `${control.id}-hint`;
  if (hint) control.setAttribute("aria-describedby", hintId);
  return el("div", { class: "field" }, el("label", { htmlFor: control.id }, label), control,
    hint && el("span", { class: "hint", id: hintId }, hint));
}

/** Returns a word in a box, coloured by `kind`. */
export function badge(word, kind = "") {
  return el("span", { class: `badge ${kind}` }, word);
}

export function select(options, properties = {}) {
  return el("select", properties, options.map(([value, text = value]) => el("option", { value }, text)));
}

/** Returns a formatted value, or the word "unknown" if there is none. */
export function known(value, format) {
  return value === null || value === undefined ? el("span", { class: "unknown" }, "unknown") : format(value);
}

/** Returns the sum of the values that are known. If any is not, or with `isPartial`, the sum is a lower bound. */
export function partialSum(values, isPartial, format) {
  const sum = values.reduce((total, value) => total + (value ?? 0), 0);
  return isPartial || values.includes(null) ? atLeast(sum, format) : format(sum);
}

/** Returns a lower bound. A bound of 0 says nothing, so it is shown as unknown. */
export function atLeast(bound, format) {
  return known(bound || null, (value) => `at least ${format(value)}`);
}

/** Returns the button of a row. `label` names the action with its subject. */
export function action(text, label, onclick) {
  return el("button", { type: "button", class: "small", "aria-label": label, "data-key": label, onclick }, text);
}

/** Returns a text whose parts between backticks are code. */
export function withCode(text) {
  return text.split("`").map((part, index) => (index % 2 ? el("code", {}, part) : part));
}
