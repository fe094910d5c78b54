// The settings of one topic or group, with the common ones first, and a dialog to change one.

import { change, get, optional, sentence } from "./api.js";
import { action, badge, el, empty, field, fill, notice, pending, select, warningNotices, withCode } from "./dom.js";
import { announce, dialog, panel } from "./forms.js";
import { groupPage } from "./groups.js";
import { mayHere } from "./permissions.js";
import { FOREVER, PRESETS, editable, isTime, parseTime, readable } from "./setting_values.js";
import { table, textFilter } from "./table.js";
import { topicPage } from "./topics.js";

/** The common settings with their labels, in the order in which they are shown. */
const COMMON = new Map([
  ["retention.ms", "Retention time"],
  ["retention.bytes", "Retention size"],
  ["cleanup.policy", "Cleanup policy"],
  ["max.message.bytes", "Maximum message size"],
  ["ouzel.durability", "Durability"],
  ["min.insync.replicas", "Minimum in-sync replicas"],
  ["compression.type", "Compression"],
  ["share.delivery.count.limit", "Attempts"],
  ["share.record.lock.duration.ms", "Lock duration"],
  ["ouzel.share.retry.backoff.ms", "Retry backoff"],
  ["errors.deadletterqueue.topic.name", "Dead-letter topic"],
  ["ouzel.share.order", "Order"],
  ["ouzel.share.delay.ms", "Delay"],
  ["consumer.session.timeout.ms", "Session timeout"],
  ["consumer.heartbeat.interval.ms", "Heartbeat interval"],
]);

/** Returns the page of a topic or a group. `kind` is one of these two words. */
export function settings(kind, name) {
  const [list, ignoredList] = [pending("settings"), el("div")];
  const ignored = panel("ignored", `Settings that have no effect ${kind === "topic" ? "in ouzel" : "on this type of group"}`, ignoredList);
  ignored.hidden = true;
  let known = null;
  let hasEffect = null;

  const draw = () => {
    if (!known) return;
    const shown = known.filter(({ key }) => filter.matches(key, COMMON.get(key) ?? ""));
    const { common, changed, other, unused } = Object.groupBy(shown, (setting) => sectionOf(setting, hasEffect));
    const order = [...COMMON.keys()];
    common?.sort((a, b) => order.indexOf(a.key) - order.indexOf(b.key));

    const section = (title, rows) => rows && [el("h2", {}, title), tableOf(title, rows, edit)];
    fill(list, warningNotices(shown.map(({ warning }) => warning)),
      section("Common settings", common), section("Changed settings", changed), section("Other settings", other),
      shown.length === 0 && empty("No settings match the filter.", "Try a different name."));
    ignored.hidden = !unused;
    fill(ignoredList, unused && tableOf("Settings without effect", unused, edit));
  };
  const filter = textFilter("setting name", () => {
    draw();
    ignored.open = !list.querySelector("table");
  });
  const refresh = async () => {
    const answer = await get(`${kind}s`, name, "settings");
    hasEffect ??= await effectTest(kind, name);
    known = answer.settings;
    draw();
  };
  const edit = (setting) => editSetting(setting, setting.source === kind && "Reset to default", async (configs) => {
    const { partial_failure } = await saveSettings([`${kind}s`, name], configs);
    announce(notice("good", `Updated ${setting.key}.`, partial_failure));
    await refresh();
  });
  return (kind === "topic" ? topicPage : groupPage)(name, "Settings", refresh,
    el("div", { class: "settings" }, el("div", { class: "bar" }, filter.node), list, ignored));
}

/** Returns a function that says whether a setting has an effect on this topic or group. */
async function effectTest(kind, name) {
  if (kind === "topic") return ({ is_ignored }) => !is_ignored;

  // A group that does not exist yet can still become a queue or a consumer group.
  const group = await optional("groups", name);
  return ({ key }) => !group || key.startsWith("consumer.") !== (group.kind === "Share");
}

function sectionOf(setting, hasEffect) {
  const { key, source } = setting;
  if (!hasEffect(setting)) return source === "default" ? "unused" : "changed";
  if (COMMON.has(key)) return "common";
  return source === "default" ? "other" : "changed";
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
  const words = /^\w+(, \w+)* or \w+$/.test(range) ? range.split(/, | or /) : [];
  const control = words.includes(value) ? select(words.map((word) => [word]), { id: "setting-value" })
    : el("input", { autocomplete: "off", spellcheck: false, id: "setting-value" });
  control.value = editable(value, range);

  const preset = ([suggested, label]) => action(label, label, () => {
    control.value = editable(suggested, range);
    control.focus();
  });
  const restore = restoreText && el("button", { id: "setting-default" }, restoreText);
  const typed = () => (isTime(range) ? parseTime(control.value) : control.value.trim());
  dialog(key, (button) => save({ [key]: button === restore ? null : typed() }), [
    el("p", {}, withCode(explain)),
    field("Value", control, `Valid values: ${rangeText(range)}. Default: ${readable(key, unset)}.`),
    PRESETS[key] && el("div", { class: "buttons", role: "group", "aria-label": "Suggested values" }, PRESETS[key].map(preset)),
  ], el("button", { class: "main" }, "Save"), restore);
}

/** Rewords the broker's description of the valid values, which allows a time without a unit. */
function rangeText(range) {
  return range.replace(` to ${FOREVER}`, " up").replace(/^milliseconds (from .*), or (a time like .*)/, "$2, which in milliseconds ranges $1");
}

function tableOf(caption, rows, edit) {
  const nameOf = ({ key }) => (COMMON.has(key) ? [el("strong", {}, COMMON.get(key)), el("code", { class: "below" }, key)] : el("code", {}, key));
  const sourceOf = ({ key, value, source, default: unset }) => (source === "default" ? el("span", { class: "quiet" }, source)
    : [badge(source, "busy"), value !== unset && el("span", { class: "below" }, `default: ${readable(key, unset)}`)]);
  // The table shows values with their own units.
  const descriptionOf = ({ explain }) => el("span", { class: "quiet" }, explain.replace(/, in (milliseconds|bytes)|; -1 for no limit/g, ""));
  return table(caption, [
    { name: "Setting", of: nameOf },
    { name: "Value", of: ({ key, value }) => el("strong", { title: value }, readable(key, value)) },
    { name: "Source", of: sourceOf },
    { name: "Description", kind: "prose", of: descriptionOf },
    { name: "Action", kind: "action", of: (setting) => mayHere("alter-configs") && action("Change", `Change ${setting.key}`, () => edit(setting)) },
  ], rows);
}
