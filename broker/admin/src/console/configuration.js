// The settings of the cluster and of this node: their values, sources and effects, and a dialog to change one.

import { EVERY_MS, get } from "./api.js";
import { action, badge, el, empty, fill, notice, pending, warningNotices, withCode } from "./dom.js";
import { announce } from "./forms.js";
import { mayOnCluster } from "./permissions.js";
import { readable } from "./setting_values.js";
import { editSetting, saveSettings } from "./settings.js";
import { table, textFilter } from "./table.js";

export function configuration() {
  const list = pending("settings");
  let known = null;

  const isShown = ({ key, source }) => filter.matches(key) && (!differing.checked || source !== "default");
  const draw = () => known && fill(list, listsOf(known.settings.filter(isShown), known.changeable, edit));
  const filter = textFilter("setting name", draw);
  const differing = el("input", { type: "checkbox", onchange: draw });
  const refresh = async () => {
    known = await get("configuration");
    draw();
  };

  const edit = (setting) => editSetting(setting, known.changed.includes(setting.key) && "Remove override", async (configs) => {
    const { partial_failure } = await saveSettings(["configuration"], configs);
    announce(notice("good", `Updated ${setting.key}.`, partial_failure));
    await refresh();
  });

  const bar = el("div", { class: "bar" }, filter.node, el("label", { class: "check" }, differing, " Hide defaults"));
  return { title: "Configuration", node: el("div", {}, bar, list), refresh, every_ms: EVERY_MS };
}

function listsOf(settings, changeable, edit) {
  if (settings.length === 0) return empty("No settings match the filter.", "Try a different name.");

  const section = (title, about, isChangeable) => {
    const rows = settings.filter(({ key }) => changeable.includes(key) === isChangeable);
    return rows.length > 0 && [el("h2", {}, title), el("p", { class: "quiet" }, about), listOf(title, rows, isChangeable && mayOnCluster("alter-configs") && edit)];
  };
  return [
    warningNotices(settings.map(({ warning }) => warning)),
    section("Cluster", "Changes apply to all nodes without a restart. Topic-level settings take precedence.", true),
    section("This node", "These are read at startup. Flags override environment variables, which override the configuration file.", false),
  ];
}

function listOf(title, settings, edit) {
  return table(title, [
    { name: "Setting", kind: "name", of: ({ key }) => el("code", {}, key) },
    { name: "Value", kind: "setting", of: ({ key, value, effective }) => withUnit(key, value === effective ? value : `${value} (${effective})`) },
    { name: "Source", kind: "name", of: ({ source }) => (source === "default" ? "default" : badge(source.replace(/^flag --set .*/, "flag --set"), "busy")) },
    { name: "Description", kind: "prose", of: described },
    edit && { name: "Action", kind: "action", of: (setting) => action("Change", `Change ${setting.key}`, () => edit(setting)) },
  ], settings.toSorted((a, b) => a.key.localeCompare(b.key)));
}

function described({ explain, range, default: unset, why }) {
  return [withCode(`${explain}. `), el("div", { class: "hint" }, withCode(`Valid values: ${range}. Default: ${unset || "none"} (${why}).`))];
}

/** Returns a value. A size or a time also gets its unit. */
function withUnit(key, value) {
  const text = value && readable(key, value);
  return [el("code", {}, value), text !== value && [" ", el("span", { class: "hint unit" }, text)]];
}
