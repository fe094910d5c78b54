// One topic: its summary, its partitions, and forms to add partitions, to empty the topic and to delete it.

import { change, get } from "./api.js";
import { REPLICA_COLUMNS } from "./cluster.js";
import { el, facts, field, fill, link, notice, partialSum, pending, warningNotices } from "./dom.js";
import { bytes, count, duration, seconds } from "./format.js";
import { deletion, form, irreversible, outcome, panel } from "./forms.js";
import { healthBadge } from "./health.js";
import { current, isReadOnly } from "./mirrors.js";
import { mayHere } from "./permissions.js";
import { produceButton } from "./produce.js";
import { measure, table } from "./table.js";
import { bucketColumns, isInternal, partitionsAre, topicHash, topicPage } from "./topics.js";

/** The partition states that need attention, worst first. */
const RESTORING = "the topic is being restored from a backup, and clients cannot use it until that has finished";
const TROUBLED_STATES = ["offline", "unknown", "under-replicated"];
/** The columns of a topic with an open transaction. Its age is known only where this node has a copy. */
const STABLE_COLUMNS = [
  { name: "Open transaction", kind: "number", by: ({ open_for_ms: ms }) => ms,
    of: ({ open_for_ms: ms }) => (ms === undefined ? "–" : link("#/transactions", duration(ms))) },
  { name: "Last stable offset", kind: "number", of: ({ last_stable_offset: offset }) => (offset === null ? "–" : count(offset)) },
];

export function topic(name) {
  const shown = pending(name);
  const total = el("input", { type: "number", required: true, id: "grow-total" });
  const refresh = async () => {
    const topic = await get("topics", name);
    total.min = total.placeholder = topic.partitions.length + 1;
    fill(shown, described(topic));
  };
  const grow = async () => {
    const { partial_failure } = await change("PATCH", ["topics", name], { partitions: Number(total.value) });
    await refresh();
    return notice("good", `The topic now has ${total.value} partitions.`, partial_failure);
  };
  const deleteRecords = async () => {
    await change("DELETE", ["topics", name, "records"]);
    await refresh();
    return notice("good", "The topic was emptied.");
  };
  // A mirror gets its records and its partitions from its source.
  const isWritable = !isReadOnly(current.mirror);
  return topicPage(name, "Partitions", refresh, shown, !isInternal(name) && [
    // This user has no page of messages.
    isWritable && mayHere("write") && !mayHere("read") && produceButton(name, outcome),
    isWritable && mayHere("alter") && panel("grow", "Add partitions", form(grow,
      el("p", {}, "Adding partitions can change which partition a key maps to, and you cannot remove them later."),
      field("New partition count", total), el("button", { class: "main" }, "Add partitions"))),
    mayHere("delete") && [
      isWritable && irreversible("Empty", "topic", name, "Emptying a topic deletes all of its records, but keeps its settings. Offsets continue where they left off.", deleteRecords),
      deletion("topic", name, "Deleting a topic removes all of its records and settings."),
    ],
  ]);
}

/** Returns a topic's key figures, followed by the name and value pairs in `more`. */
export function topicSummary({ partitions, configs }, ...more) {
  const measured = partitions.filter(({ end_offset }) => end_offset !== null);
  const total = (value, format) => partialSum(measured.map(value), measured.length < partitions.length, format);
  const states = new Set(partitions.map(stateOf));
  const replicaCounts = new Set(partitions.map(({ replicas }) => replicas.length));
  return facts([
    ["Records", total(({ end_offset, log_start_offset }) => end_offset - log_start_offset, count)],
    ["Size", total((partition) => partition.bytes, bytes)],
    ["Partitions", count(partitions.length)],
    ["Replication factor", [...replicaCounts].sort().join(", ")],
    ...retentionFacts(configs),
    ["State", healthBadge([...TROUBLED_STATES, ...states].find((state) => state !== "online" && states.has(state)) ?? "online")],
    ...more,
  ]);
}

function retentionFacts({ "cleanup.policy": policy, "retention.ms": ms, "retention.bytes": size }) {
  // The broker omits the settings if the user is not allowed to see them.
  if (policy === undefined) return [];

  const limits = [];
  if (policy.includes("delete")) {
    if (ms >= 0) limits.push(ms < 1000 ? `${ms} ms` : seconds(ms / 1000));
    if (size >= 0) limits.push(`${bytes(Number(size))} per partition`);
  }
  return [["Cleanup policy", policy || "none"], ["Retention", limits.join(" or ") || "unlimited"]];
}

function described({ topic: name, topic_id, restoring, partitions, configs, warnings }) {
  const isPartial = partitions.some(({ end_offset }) => end_offset === null);
  const at = (partition) => `${topicHash(name)}?partition=${partition}`;
  const isHeldBack = partitions.some(({ last_stable_offset, end_offset }) => (last_stable_offset ?? end_offset) < end_offset);
  const troubled = (state) => {
    const numbers = partitions.filter((partition) => stateOf(partition) === state).map(({ partition }) => partition);
    return numbers.length > 0 && partitionsAre(numbers, state);
  };
  const troubles = TROUBLED_STATES.map(troubled).filter(Boolean);
  return [
    troubles.length > 0 && notice("bad", troubles.join(" "), isPartial ? "The totals are incomplete." : "A replica is down or lagging."),
    warningNotices([...(restoring ? [RESTORING] : []), ...Object.values(warnings)]),
    topicSummary({ partitions, configs }, ["Topic ID", el("code", {}, topic_id)]),
    table("Partitions", [
      { name: "Partition", kind: "number", of: ({ partition }) => (mayHere("read") ? link(at(partition), String(partition)) : String(partition)) },
      measure("Start offset", "log_start_offset"),
      ...(isHeldBack ? STABLE_COLUMNS : []),
      measure("End offset", "end_offset"),
      measure("Size", "bytes", bytes),
      ...bucketColumns(partitions),
      { name: "Shard", kind: "number", of: ({ shard }) => String(shard) },
      { name: "Leader", kind: "number", of: ({ leader }) => (leader === null ? "none" : String(leader)) },
      { name: "Leader epoch", kind: "number", of: ({ leader_epoch }) => String(leader_epoch) },
      ...(partitions.some(({ replicas, leader }) => replicas.length > 1 || leader === null) ? REPLICA_COLUMNS : []),
      { name: "State", of: (partition) => healthBadge(stateOf(partition)) },
    ], partitions),
  ];
}

/** Returns the state for readers. */
function stateOf({ state, replicas, in_sync }) {
  if (state !== "online") return state;
  return in_sync.length < replicas.length ? "under-replicated" : "online";
}
