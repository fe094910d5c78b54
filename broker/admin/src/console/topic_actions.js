// The buttons that create a topic, add partitions to it, empty it and delete it, and their dialogs.

import { change, get } from "./api.js";
import { el, field, fill, notice, select, warningNotices } from "./dom.js";
import { counted } from "./format.js";
import { announce, announceAt, deletion, dialog, irreversible, pageButton, pairs, panel } from "./forms.js";
import { current, isReadOnly } from "./mirrors.js";
import { mayHere } from "./permissions.js";
import { PRESETS, parseTime, readable } from "./setting_values.js";
import { isInternal, topicHash } from "./topics.js";

const CLEANUP_POLICIES = [["delete", "delete old records"], ["compact", "compact: keep the latest record per key"], ["compact,delete", "compact, and delete old records"]];
const DURABILITIES = [
  ["disk", "disk: survives power loss"],
  ["replicated", "replicated: lower latency, survives as long as a majority of replicas does not crash together"],
  ["written", "written: for a single replica, survives a process crash but not power loss"],
];
/** The replication factors that are worth offering. An even one costs as much as the next odd one. */
const FACTORS = [1, 3, 5];

/** Returns the buttons that the user may use on a topic. Calls `refresh` after a change. */
export function topicActions(name, refresh) {
  if (isInternal(name)) return [];

  const emptyTopic = async () => {
    await change("DELETE", ["topics", name, "records"]);
    await refresh();
    // The Messages tab would still list the deleted records.
    announceAt(`${topicHash(name)}/partitions`, notice("good", "The topic was emptied."));
  };
  // A mirror gets its records and its partitions from its source.
  const isWritable = !isReadOnly(current.mirror);
  return [
    isWritable && mayHere("alter") && pageButton("grow", "Add partitions", () => addPartitions(name, refresh)),
    isWritable && mayHere("delete") && irreversible("Empty", "topic", name,
      "Emptying a topic deletes all of its records, but keeps its settings. Offsets continue where they left off.", emptyTopic),
    mayHere("delete") && deletion("topic", name, "Deleting a topic removes all of its records and settings."),
  ];
}

async function addPartitions(name, refresh) {
  const { length } = (await get("topics", name)).partitions;
  const total = el("input", { type: "number", required: true, min: length + 1, value: length + 1, id: "grow-total" });
  const send = async () => {
    const { partial_failure } = await change("PATCH", ["topics", name], { partitions: Number(total.value) });
    await refresh();
    announce(notice("good", `The topic now has ${total.value} partitions.`, partial_failure));
  };
  dialog("Add partitions", send, [
    el("p", {}, "Adding partitions can change which partition a key maps to, and you cannot remove them later."),
    field("New partition count", total, `the topic has ${counted(length, "partition")} now`),
  ], el("button", { class: "main" }, "Add partitions"));
}

/** Opens the dialog for a new topic. Only the values that the reader chooses are sent, so the rest follow the cluster. */
export function createTopic(defaults) {
  const text = (id, properties) => el("input", { id, required: true, autocomplete: "off", spellcheck: false, ...properties });
  const setting = (id, key, options) => choice(id, options, defaults.configs[key], (value) => readable(key, value));
  const factors = FACTORS.filter((factor) => factor <= defaults.replication_factor_max).map((factor) => [String(factor), String(factor)]);

  const name = text("create-name", { maxLength: 249 });
  const partitions = text("create-partitions", { type: "number", min: 1, value: defaults.partitions });
  const replicas = choice("create-replicas", factors, String(defaults.replication_factor), String);
  const cleanup = setting("create-cleanup", "cleanup.policy", CLEANUP_POLICIES);
  const retention = setting("create-retention", "retention.ms", [...PRESETS["retention.ms"], ["other", "another time…"]]);
  const time = text("create-time", { placeholder: "90d" });
  const durability = setting("create-durability", "ouzel.durability", DURABILITIES);
  const more = el("textarea", { rows: 2, spellcheck: false, placeholder: "retention.bytes=10GiB", id: "create-more" });

  const timeField = el("div");
  const showRetention = () => {
    retention.disabled = (cleanup.value || defaults.configs["cleanup.policy"]) === "compact";
    fill(timeField, !retention.disabled && retention.value === "other" && field("Retention time", time, "for example 30m, 12h or 90d"));
  };
  retention.onchange = cleanup.onchange = showRetention;
  showRetention();

  const send = async () => {
    const kept = !retention.disabled && (retention.value === "other" ? parseTime(time.value) : retention.value);
    const chosen = [["retention.ms", kept], ["cleanup.policy", cleanup.value], ["ouzel.durability", durability.value]];
    const configs = Object.fromEntries([...pairs(more.value), ...chosen.filter(([, value]) => value)]);
    const { topic, partial_failure, warnings } = await change("POST", ["topics"],
      { topic: name.value.trim(), partitions: Number(partitions.value), replication_factor: Number(replicas.value), configs });
    announceAt(topicHash(topic), notice("good", `Created topic ${topic}.`, partial_failure), warningNotices(Object.values(warnings ?? {})));
  };
  dialog("Create a topic", send, [
    field("Name", name, "letters, digits, dots, underscores and hyphens"),
    el("div", { class: "pair" },
      field("Partitions", partitions, "can be raised later, but not lowered"),
      field("Replicas", replicas, factors.length > 1 ? "copies of each partition" : "replication needs three nodes"),
      field("Retention", retention, "how long records are kept"),
      field("Cleanup policy", cleanup)),
    timeField,
    panel("create-advanced", "More settings", field("Durability", durability), field("Other settings", more, "one key=value per line")),
  ], el("button", { class: "main" }, "Create topic"));
}

/** Returns a select that starts with the default, as an empty value. `unset` is undefined if the user may not see it. */
function choice(id, options, unset, describe) {
  if (unset === undefined) return select([["", "cluster default"], ...options], { id });

  const label = options.find(([value]) => value === unset)?.[1] ?? describe(unset);
  return select([["", `${label} (default)`], ...options.filter(([value]) => value !== unset)], { id });
}
