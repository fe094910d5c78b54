// The settings of one topic or group, each with its source and its default, and a dialog to change one.

import { change, get, sentence } from "./api.js";
import { action, badge, el, field, fill, notice, pending, warningNotices, withCode } from "./dom.js";
import { bytes, seconds } from "./format.js";
import { dialog } from "./forms.js";
import { groupPage } from "./groups.js";
import { mayHere } from "./permissions.js";
import { table, textFilter } from "./table.js";
import { topicPage } from "./topics.js";

/** Returns the page of a topic or a group. `kind` is one of these two words. */
export function settings(kind, name) {
  const [list, said] = [pending("settings"), el("div", { role: "status" })];
  let known = null;
  const draw = () => known && fill(list, listOf(known.filter(({ key }) => filter.matches(key)), edit));
  const filter = textFilter("setting name", draw);
  const refresh = async () => {
    known = (await get(`${kind}s`, name, "settings")).settings;
    draw();
  };
  const edit = (setting) => editSetting(setting, setting.source === kind && "Reset to default", async (configs) => {
    const { partial_failure } = await saveSettings([`${kind}s`, name], configs);
    fill(said, notice("good", `Updated ${setting.key}.`, partial_failure));
    await refresh();
  });
  return (kind === "topic" ? topicPage : groupPage)(name, "Settings", refresh, el("div", { class: "bar" }, filter.node), said, list);
}

/** Changes settings. If the broker says that this deletes data, the reader must agree first. */
export async function saveSettings(segments, configs) {
  try {
    return await change("PATCH", segments, { configs });
  } catch (refusal) {
    if (refusal.status !== 409 || refusal.blockers.length === 0) throw refusal;
    const losses = refusal.blockers.map((loss) => sentence(loss)).join("\n");
    if (!confirm(`${losses}\n\nOnly a backup can bring deleted data back. Change the setting anyway?`)) throw new Error("Nothing was changed.");
    return change("PATCH", segments, { configs, accept_loss: true });
  }
}

/** Opens the dialog of a setting. With a text in `restoreText`, it has a button that saves null. */
export function editSetting({ key, value, default: unset, explain, range }, restoreText, save) {
  const input = el("input", { value, autocomplete: "off", spellcheck: false, id: "setting-value" });
  const restore = restoreText && el("button", { id: "setting-default" }, restoreText);
  dialog(key, (button) => save({ [key]: button === restore ? null : input.value.trim() }),
    [el("p", {}, withCode(explain)), field("Value", input, `Valid values: ${range}. Default: ${unset || "none"}.`)], el("button", { class: "main" }, "Save"), restore);
}

function listOf(all, edit) {
  return [warningNotices(all.map(({ warning }) => warning)), table("Settings", [
    { name: "Setting", kind: "name", of: ({ key }) => el("code", {}, key) },
    { name: "Value", kind: "name", of: ({ key, value }) => withUnit(key, value) },
    { name: "Source", kind: "name", of: ({ source }) => (source === "default" ? source : badge(source, "busy")) },
    { name: "Default", kind: "name", of: (setting) => withUnit(setting.key, setting.default) },
    { name: "Description", kind: "prose", of: ({ explain }) => el("span", { class: "quiet" }, explain) },
    { name: "Action", kind: "action", of: (setting) => mayHere("alter-configs") && action("Change", `Change ${setting.key}`, () => edit(setting)) },
  ], all.toSorted((a, b) => (a.source === "default") - (b.source === "default")))];
}

/** Returns a value. A size or a time also gets its unit. */
export function withUnit(key, value) {
  const unit = /^\d+$/.test(value) && Number.isSafeInteger(Number(value)) && inUnit(key, Number(value));
  return [el("code", {}, value), unit && [" ", el("span", { class: "hint unit" }, unit)]];
}

function inUnit(key, number) {
  if (/\.ms\b/.test(key)) return number < 1000 ? "ms" : seconds(number / 1000);
  return /\.bytes\b/.test(key) && number >= 1024 && bytes(number);
}
