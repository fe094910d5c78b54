// The nodes of the cluster and its replica sets, as this node sees them.

import { get } from "./api.js";
import { badge, command, el, empty, fill, notice, pending, table } from "./dom.js";
import { count } from "./format.js";
import { EVERY_MS } from "./metrics.js";

export function cluster() {
  const node = pending("the cluster");
  const refresh = async () => fill(node, described(await get("cluster")));
  return { title: "Cluster", node, refresh, every_ms: EVERY_MS };
}

/** Returns a notice for each node that is down, and for partitions in trouble. */
export function troubles({ nodes, under_replicated_partitions: under, leaderless_partitions: leaderless }) {
  return [
    nodes.filter(({ live }) => !live).map(({ id }) => notice("bad", `Node ${id} is down.`)),
    leaderless > 0 && notice("bad", `Leaderless partitions: ${count(leaderless)}.`, "They cannot be written or read."),
    under > 0 && notice("bad", `Under-replicated partitions: ${count(under)}.`, "A replica is down or behind."),
  ];
}

/** Columns for the replicas of a set or of a partition. */
export const REPLICA_COLUMNS = [
  { name: "Replicas", of: ({ replicas }) => replicas.join(", ") },
  { name: "In sync", of: ({ replicas, in_sync }) =>
    (in_sync.length < replicas.length ? badge(in_sync.join(", ") || "none", "bad") : in_sync.join(", ")) },
];

function described(shown) {
  const { nodes, replica_sets: sets } = shown;
  const consoleOf = ({ id, admin }) => (id === nodes[0].id ? "this one" : admin);
  return [
    troubles(shown),
    el("h2", {}, "Nodes"),
    table("Nodes", [
      { name: "Node", kind: "number", of: ({ id }) => String(id) },
      { name: "State", of: ({ live }) => (live ? badge("up", "good") : badge("down", "bad")) },
      { name: "Rack", of: ({ rack }) => rack ?? "–" },
      { name: "Kafka", of: ({ kafka }) => kafka ?? "off" },
      { name: "Native", of: ({ native }) => native },
      { name: "Console", of: consoleOf },
    ], [...nodes].sort((a, b) => a.id - b.id)),
    el("h2", {}, "Replica sets"),
    sets.length === 0 ? empty("A single node replicates nothing.", "Try three nodes: ", command("ouzel cluster try"))
      : table("Replica sets", [
        { name: "Set", kind: "number", of: ({ id }) => (id === 0 ? "metadata" : String(id)) },
        { name: "Leader", kind: "number", of: ({ leader }) => leader ?? badge("none", "bad") },
        { name: "Term", kind: "number", of: ({ term }) => count(term) },
        ...REPLICA_COLUMNS,
        { name: "Lag in entries", kind: "number", of: ({ lag_entries }) => count(lag_entries) },
        { name: "Partitions", kind: "number", of: ({ partitions }) => count(partitions) },
      ], sets),
  ];
}
