// One topic: its summary, its traffic and its partitions.

import { get } from "./api.js";
import { REPLICA_COLUMNS } from "./cluster.js";
import { el, facts, fill, link, notice, partialSum, pending, warningNotices } from "./dom.js";
import { bytes, count, duration, seconds } from "./format.js";
import { outcome } from "./forms.js";
import { healthBadge } from "./health.js";
import { current, isReadOnly } from "./mirrors.js";
import { mayHere } from "./permissions.js";
import { produceButton } from "./produce.js";
import { measure, table } from "./table.js";
import { bucketColumns, isInternal, partitionsAre, recordCount, topicHash, topicPage } from "./topics.js";
import { trafficCharts } from "./traffic.js";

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
  const charts = trafficCharts(name);
  const list = el("div");
  const refresh = async () => {
    const [topic] = await Promise.all([get("topics", name), charts.refresh()]);
    fill(shown, described(topic));
    fill(list, partitionsOf(topic));
  };
  const page = topicPage(name, "Partitions", refresh, shown, charts.node, list);
  // This user has no page of messages. A mirror gets its records from its source.
  const mayProduce = !isInternal(name) && !isReadOnly(current.mirror) && mayHere("write") && !mayHere("read");
  return { ...page, actions: [mayProduce && produceButton(name, outcome), page.actions] };
}

/** Returns a topic's key figures, followed by the name and value pairs in `more`. */
export function topicSummary({ partitions, configs }, ...more) {
  const measured = partitions.filter(({ end_offset }) => end_offset !== null);
  const total = (value, format) => partialSum(measured.map(value), measured.length < partitions.length, format);
  const states = new Set(partitions.map(stateOf));
  const replicaCounts = new Set(partitions.map(({ replicas }) => replicas.length));
  return facts([
    ["Records", total(recordCount, count)],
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

function described({ topic_id, restoring, partitions, configs, warnings }) {
  const isPartial = partitions.some(({ end_offset }) => end_offset === null);
  const troubled = (state) => {
    const numbers = partitions.filter((partition) => stateOf(partition) === state).map(({ partition }) => partition);
    return numbers.length > 0 && partitionsAre(numbers, state);
  };
  const troubles = TROUBLED_STATES.map(troubled).filter(Boolean);
  return [
    troubles.length > 0 && notice("bad", troubles.join(" "), isPartial ? "The totals are incomplete." : "A replica is down or lagging."),
    warningNotices([...(restoring ? [RESTORING] : []), ...Object.values(warnings)]),
    topicSummary({ partitions, configs }, ["Topic ID", el("code", {}, topic_id)]),
  ];
}

function partitionsOf({ topic: name, partitions }) {
  const at = (partition) => `${topicHash(name)}?partition=${partition}`;
  const isHeldBack = partitions.some(({ last_stable_offset, end_offset }) => (last_stable_offset ?? end_offset) < end_offset);
  return table("Partitions", [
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
  ], partitions);
}

/** Returns the state for readers. */
function stateOf({ state, replicas, in_sync }) {
  if (state !== "online") return state;
  return in_sync.length < replicas.length ? "under-replicated" : "online";
}
