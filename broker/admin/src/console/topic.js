// One topic: its partitions, and forms to add partitions and to delete the topic.

import { change, get } from "./api.js";
import { REPLICA_COLUMNS } from "./cluster.js";
import { badge, el, facts, field, fill, link, notice, pending, warningNotices } from "./dom.js";
import { bytes, count, duration } from "./format.js";
import { deletion, form, panel } from "./forms.js";
import { table } from "./table.js";
import { isInternal, partitionsAre, topicHash, topicPage } from "./topics.js";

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
    const { shortfall } = await change("PATCH", ["topics", name], { partitions: Number(total.value) });
    await refresh();
    return notice("good", `The topic has ${total.value} partitions now.`, shortfall);
  };
  return topicPage(name, "Partitions", refresh, shown, !isInternal(name) && [
    panel("grow", "Add partitions", form(grow,
      el("p", {}, "New records of a key may go to another partition than its old ones. Partitions cannot be removed."),
      field("Partitions in all", total), el("button", { class: "main" }, "Add partitions"))),
    deletion("topic", name, "All records of all partitions are deleted."),
  ]);
}

function described({ topic: name, topic_id, partitions, warnings }) {
  const total = (value) => partitions.reduce((sum, partition) => sum + value(partition), 0);
  const at = (partition) => `${topicHash(name)}?partition=${partition}`;
  const known = (name, say, unknown = "–") => (partition) => (partition.state === "offline" ? unknown : say(partition[name]));
  const isHeldBack = partitions.some(({ last_stable_offset, end_offset }) => (last_stable_offset ?? end_offset) < end_offset);
  const troubled = (state, effect) => {
    const numbers = partitions.filter((partition) => stateOf(partition) === state).map(({ partition }) => partition);
    return numbers.length > 0 && notice("bad", partitionsAre(numbers, state), effect);
  };
  return [
    troubled("offline", "The sums lack these records."),
    troubled("under-replicated", "A replica is down or behind."),
    warningNotices(Object.values(warnings)),
    facts([
      ["Records", count(total(({ end_offset, log_start_offset }) => end_offset - log_start_offset))],
      ["Stored", bytes(total((partition) => partition.bytes))],
      ["Partitions", count(partitions.length)],
      ["Id", topic_id],
    ]),
    table("Partitions", [
      { name: "Partition", kind: "number", of: ({ partition }) => link(at(partition), String(partition)) },
      { name: "First offset", kind: "number", of: known("log_start_offset", count) },
      ...(isHeldBack ? STABLE_COLUMNS : []),
      { name: "End offset", kind: "number", of: known("end_offset", count) },
      { name: "Size", kind: "number", by: known("bytes", Number, null), of: known("bytes", bytes) },
      { name: "Shard", kind: "number", of: ({ shard }) => String(shard) },
      { name: "Leader", kind: "number", of: ({ leader }) => (leader === null ? "none" : String(leader)) },
      { name: "Epoch", kind: "number", of: ({ leader_epoch }) => String(leader_epoch) },
      ...(partitions.some(({ replicas, leader }) => replicas.length > 1 || leader === null) ? REPLICA_COLUMNS : []),
      { name: "State", of: (partition) => badge(stateOf(partition), stateOf(partition) === "online" ? "good" : "bad") },
    ], partitions),
  ];
}

/** Returns the state for readers. A partition whose copies are on other nodes is online too. */
function stateOf({ state, replicas, in_sync }) {
  if (!["online", "remote"].includes(state)) return state;
  return in_sync.length < replicas.length ? "under-replicated" : "online";
}
