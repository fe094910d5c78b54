// The settings of the broker: their values, sources and effects.

import { get } from "./api.js";
import { badge, el, empty, fill, pending, warningNotices } from "./dom.js";
import { table } from "./table.js";

export function configuration() {
  const list = pending("the settings");
  const changed = el("input", { type: "checkbox" });
  let settings = null;
  const draw = () => settings && fill(list, listOf(settings.filter(({ source }) => !changed.checked || source !== "default")));
  changed.addEventListener("change", draw);
  const node = el("div", {},
    el("p", { class: "quiet" }, "Settings come from flags, the environment, a file or defaults, in this order, and are read at startup. ",
      "Topics have settings of their own."),
    el("label", { class: "check" }, changed, " Only settings that differ from the defaults"), list);
  const refresh = async () => {
    ({ settings } = await get("configuration"));
    draw();
  };
  return { title: "Configuration", node, refresh };
}

function described({ explain, range, default: unset, why }) {
  return [withCode(`${explain}. `), el("span", { class: "quiet" }, withCode(`Possible: ${range}. Default ${unset}: ${why}.`))];
}

/** Returns a text whose parts between backticks are code. */
function withCode(text) {
  return text.split("`").map((part, index) => (index % 2 ? el("code", {}, part) : part));
}

function listOf(settings) {
  if (settings.length === 0) return empty("Nothing to show.", "Every setting has its default.");
  return [warningNotices(settings.map(({ warning }) => warning)), table("Settings", [
    { name: "Key", kind: "name", of: ({ key }) => el("code", {}, key) },
    { name: "Value", kind: "setting", of: ({ value, effective }) => el("code", {}, value === effective ? value : `${value} (${effective})`) },
    { name: "From", kind: "name", of: ({ source }) => (source === "default" ? "default" : badge(source.replace(/^flag --set .*/, "flag --set"), "busy")) },
    { name: "Description", kind: "prose", of: described },
  ], settings)];
}
