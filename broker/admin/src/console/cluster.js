// The verdict on the cluster, its nodes, moves and replica sets as seen from here, and the holders of its tables.

import { get, sentence } from "./api.js";
import { badge, command, el, empty, fill, notice, pending } from "./dom.js";
import { bytes, count, counted, duration } from "./format.js";
import { EVERY_MS } from "./metrics.js";
import { table } from "./table.js";

const MOVE_COUNT_MAX = 50;
/** The share above which the verdict warns of a disk. */
const DISK_SHARE_HIGH = 0.9;

export function cluster() {
  const node = pending("the cluster");
  const refresh = async () => fill(node, described(...await Promise.all([get("cluster"), get("cluster", "moves"), get("cluster", "usage")])));
  return { title: "Cluster", node, refresh, every_ms: EVERY_MS };
}

/** Returns the verdict, and a notice for each of its problems and warnings. */
export function verdict({ health: { is_well, verdict: line, problems, warnings } }) {
  const notices = (kind, findings) => findings.map(({ what, advice }) => notice(kind, sentence(what), sentence(advice)));
  return [notice(is_well ? "good" : "bad", sentence(line)), notices("bad", problems), notices("busy", warnings)];
}

/** Returns the state of a node or of a topic as a badge. */
export function healthBadge(state) {
  return badge(state, { up: "good", "in sync": "good", behind: "busy", "one replica": "" }[state] ?? "bad");
}

/** Returns the used part of the file system of a node's data directory, as a bar with its numbers. */
export function diskUse(node) {
  const value = diskShare(node);
  if (value === null) return "–";
  return [el("meter", { value, high: DISK_SHARE_HIGH, optimum: 0, "aria-label": "Share of the disk in use" }),
    ` ${Math.floor(100 * value)} % of ${bytes(node.disk_total_bytes)}`];
}

function diskShare({ disk_free_bytes: free, disk_total_bytes: total }) {
  return total ? 1 - free / total : null;
}

/**
 * Returns the address at which clients reach a node. A single node that listens on all its addresses and advertises
 * none has no such address, so only its port is named.
 */
export function address(node, protocol) {
  const { host, port } = node.listeners?.find((listener) => listener.protocol === protocol) ?? {};
  if (host) return `${host.includes(":") ? `[${host}]` : host}:${port}`;
  return node[protocol]?.replace(/^(?:0\.0\.0\.0|\[::\]):(\d+)$/, "port $1 of this host") ?? "off";
}

/** Columns for the replicas of a set or of a partition. */
export const REPLICA_COLUMNS = [
  { name: "Replicas", of: ({ replicas }) => replicas.join(", ") },
  { name: "In sync", of: ({ replicas, in_sync }) =>
    (in_sync.length < replicas.length ? badge(in_sync.join(", ") || "none", "bad") : in_sync.join(", ")) },
];

/** Returns the first moves with their progress, or nothing if no partition moves. */
function moving({ count: moveCount, moves, seconds_left: secondsLeft }) {
  if (moveCount === 0) return [];
  const left = secondsLeft === null ? "" : `, about ${duration(secondsLeft * 1000)} left`;
  const progress = ({ copied_bytes: value, total_bytes: max }) =>
    (max === 0 ? "–" : [el("progress", { value, max }), ` ${bytes(value)} of ${bytes(max)}`]);
  return [
    el("h2", {}, "Reassignments"),
    el("p", {}, `${counted(moveCount, "move")}${left}.`),
    table("Reassignments", [
      { name: "Topic", of: ({ topic }) => topic },
      { name: "Partition", kind: "number", of: ({ partition }) => String(partition) },
      { name: "From", of: ({ from }) => from.join(", ") },
      { name: "To", of: ({ to }) => to.join(", ") },
      { name: "Cause", of: ({ cause }) => cause },
      { name: "Copied", by: ({ copied_bytes }) => copied_bytes, of: progress },
      { name: "State", of: ({ phase, obstacle }) => (obstacle ? [badge("waits", "bad"), ` ${obstacle}`] : badge(phase, "busy")) },
    ], moves.slice(0, MOVE_COUNT_MAX)),
  ];
}

/** Returns the shared tables that are in use, each with its largest holders. */
function shared({ tables, missing_nodes: missing }) {
  const amount = (unit, value) => (unit === "bytes" ? bytes(value) : count(value));
  const holding = ({ unit, holders }) => holders.map(({ holder, held }) => `${holder} (${amount(unit, held)})`).join(", ");
  const inUse = tables.filter(({ used }) => used > 0);
  return [
    el("h2", {}, "Usage"),
    missing.length === 0 ? [] : el("p", {}, `Nodes without a report: ${missing.join(", ")}.`),
    inUse.length === 0 ? el("p", {}, "No shared table is in use.") : table("Usage", [
      { name: "Table", of: (row) => row.table },
      { name: "Of", of: ({ node }) => (node === null ? "cluster" : `node ${node}`) },
      { name: "Used", kind: "number", by: ({ used, limit }) => used / limit, of: ({ unit, used, limit }) =>
        `${amount(unit, used)} of ${amount(unit, limit)}` },
      { name: "Largest holders", kind: "prose", of: (row) => holding(row) || "–" },
    ], inUse),
  ];
}

function described(shown, moves, usage) {
  const { nodes, replica_sets: sets } = shown;
  const consoleOf = ({ id, admin }) => (id === nodes[0].id ? "this one" : admin);
  const share = (id) => moves.nodes.find((node) => node.id === id);
  return [
    verdict(shown),
    el("h2", {}, "Nodes"),
    table("Nodes", [
      { name: "Node", kind: "number", of: ({ id }) => String(id) },
      { name: "State", of: ({ state }) => (state ? healthBadge(state) : "–") },
      { name: "Disk in use", kind: "name", by: diskShare, of: diskUse },
      { name: "Free disk", kind: "number", by: ({ disk_free_bytes: free }) => free, of: ({ disk_free_bytes: free }) => (free === null ? "–" : bytes(free)) },
      { name: "Replicas", kind: "number", by: ({ id }) => share(id)?.copies, of: ({ id }) =>
        [share(id)?.departure ? [badge("leaves", "busy"), " "] : [], share(id) ? count(share(id).copies) : "–"] },
      { name: "Rack", of: ({ rack }) => rack ?? "–" },
      { name: "Kafka", of: (node) => address(node, "kafka") },
      { name: "Native", of: (node) => address(node, "native") },
      { name: "Console", of: consoleOf },
    ], [...nodes].sort((a, b) => a.id - b.id)),
    moving(moves),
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
    shared(usage),
  ];
}
