// The buttons, dialogs and forms that change something. Each form shows its outcome, and cannot be sent twice at once.

import { change } from "./api.js";
import { el, failure, field, fill, notice } from "./dom.js";

/** The result of the last action. `main.js` shows it below the title, and clears it when the reader leaves the page. */
export const outcome = el("div", { id: "outcome", role: "status" });

// `hashchange` arrives after the address has changed, so a page can still run for a moment after the reader has left it.
let shownHash = location.hash;
addEventListener("hashchange", () => { shownHash = location.hash; });

/** Returns whether the reader is already on the way to another page. The old page must then leave the address alone. */
export function isLeaving() {
  return location.hash !== shownHash;
}

/** Stores the state of the current page in its address, without showing the page again. */
export function rememberInAddress(hash) {
  if (isLeaving()) return;
  history.replaceState(null, "", hash);
  shownHash = location.hash;
}

/** Shows the result of an action at the top of the page. */
export function announce(...nodes) {
  fill(outcome, nodes);
}

/** Goes to a page, and shows the result of an action there. */
export function announceAt(hash, ...nodes) {
  if (location.hash === hash) return announce(nodes);
  addEventListener("hashchange", () => announce(nodes), { once: true });
  location.hash = hash;
}

/**
 * Returns a button for the `actions` of a page, which calls `open`. `kind` is "main" for the page's primary action,
 * which comes first, and "destructive" for those that come last.
 */
export function pageButton(id, text, open, kind = "") {
  const onclick = async () => {
    try {
      await open();
    } catch (refusal) {
      announce(failure(refusal));
    }
  };
  return el("button", { type: "button", id, class: kind, "aria-haspopup": "dialog", onclick }, text);
}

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
    said.scrollIntoView({ block: "nearest" });
  };
  const node = el("form", { class: "form", onsubmit }, children, said);
  return node;
}

/** Returns a box for secondary information, which is closed at first. */
export function panel(id, title, ...children) {
  return el("details", { class: "panel", id }, el("summary", {}, title), children);
}

/** Opens a form in a dialog. The dialog closes when `send` has returned nothing to show. */
export function dialog(title, send, content, ...buttons) {
  const { key } = document.activeElement.dataset;
  const submit = async (button) => {
    try {
      const shown = await send(button);
      if (!shown) return node.close();
      cancel.textContent = "Close";
      return shown;
    } catch (refusal) {
      // The reader may have closed the dialog while it was waiting.
      if (!node.open) announce(failure(refusal));
      throw refusal;
    }
  };
  const onclose = () => {
    node.remove();
    // The browser returns the focus to the button that opened the dialog, but a refresh may have replaced that button.
    if (key) document.querySelector(`[data-key="${CSS.escape(key)}"]`)?.focus();
  };
  const cancel = el("button", { type: "button", onclick: () => node.close() }, buttons.some(Boolean) ? "Cancel" : "Close");
  const node = el("dialog", { "aria-label": title, onclose },
    form(submit, el("h2", {}, title), content, el("div", { class: "buttons" }, buttons, cancel)));

  // A second click may arrive while the first one is still loading what its dialog needs.
  if (document.querySelector("dialog[open]")) return;
  document.getElementById("main").append(node);
  node.showModal();
  node.querySelector("input:focus")?.select();
}

/** Returns a button that deletes a topic or a group once the reader has typed its name. */
export function deletion(kind, name, effect) {
  return irreversible("Delete", kind, name, effect, async () => {
    await change("DELETE", [`${kind}s`, name]);
    announceAt(location.hash.startsWith("#/queues") ? "#/queues" : `#/${kind}s`, notice("good", `Deleted ${kind} ${name}.`));
  });
}

/** Returns a button whose dialog calls `send` once the reader has typed the name of a topic or a group. */
export function irreversible(verb, kind, name, effect, send) {
  const id = verb.toLowerCase();
  const open = () => {
    const button = el("button", { class: "danger", disabled: true }, `${verb} ${kind}`);
    const oninput = () => { button.disabled = typed.value !== name; };
    const typed = el("input", { autocomplete: "off", spellcheck: false, id: `${id}-name`, oninput });
    const sendOnce = () => {
      typed.value = "";
      typed.focus();
      oninput();
      return send();
    };
    dialog(`${verb} ${kind} ${name}`, sendOnce, [el("p", {}, `${effect} This cannot be undone.`), field(`Type the ${kind} name to confirm`, typed)], button);
  };
  return pageButton(id, `${verb} ${kind}`, open, "destructive");
}

/** Parses one key=value per line. */
export function pairs(text) {
  return text.split("\n").map((line) => line.trim()).filter((line) => line !== "").map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`“${line}” must be in the form key=value.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}
