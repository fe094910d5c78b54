// Forms that change something. Each shows its outcome, and cannot be sent twice at once.

import { change } from "./api.js";
import { el, failure, field, fill } from "./dom.js";

/** Returns a form that calls `send` with the pressed button, and shows the returned nodes or the refusal. */
export function form(send, ...children) {
  const said = el("div", { class: "said", "aria-live": "polite" });
  const onsubmit = async (event) => {
    event.preventDefault();
    if (node.classList.contains("sending")) return;
    node.classList.add("sending");
    fill(said, el("p", { class: "quiet" }, "Waiting for the broker…"));
    fill(said, await send(event.submitter).catch(failure));
    node.classList.remove("sending");
  };
  const node = el("form", { class: "form", onsubmit }, children, said);
  return node;
}

/** Returns a box that is closed at first. */
export function panel(id, title, ...children) {
  return el("details", { class: "panel", id }, el("summary", {}, title), children);
}

/** Opens a form in a dialog. The dialog closes when `send` has returned nothing to show. */
export function dialog(title, send, content, ...buttons) {
  const cancel = el("button", { type: "button", onclick: () => node.close() }, buttons.some(Boolean) ? "Cancel" : "Close");
  const node = el("dialog", { "aria-label": title, onclose: () => node.remove() },
    form(async (button) => (await send(button)) ?? node.close(), el("h2", {}, title), content, el("div", { class: "buttons" }, buttons, cancel)));

  document.getElementById("main").append(node);
  node.showModal();
  node.querySelector("input:focus")?.select();
}

/** Returns a panel that deletes a topic or a group once the reader has typed its name. */
export function deletion(kind, name, effect) {
  return irreversible("Delete", kind, name, effect, async () => {
    await change("DELETE", [`${kind}s`, name]);
    location.hash = `#/${kind}s`;
  });
}

/** Returns a panel that calls `send` once the reader has typed the name of a topic or a group. */
export function irreversible(verb, kind, name, effect, send) {
  const id = verb.toLowerCase();
  const button = el("button", { class: "danger", disabled: true }, `${verb} ${kind}`);
  const oninput = () => { button.disabled = typed.value !== name; };
  const typed = el("input", { autocomplete: "off", spellcheck: false, id: `${id}-name`, oninput });
  const sendOnce = () => {
    typed.value = "";
    oninput();
    return send();
  };
  return panel(id, `${verb} this ${kind}`,
    form(sendOnce, el("p", {}, `${effect} This cannot be undone.`), field(`Type the ${kind} name to confirm`, typed), button));
}

/** Parses one key=value per line. */
export function pairs(text) {
  return text.split("\n").map((line) => line.trim()).filter((line) => line !== "").map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`“${line}” must be in the form key=value.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}
