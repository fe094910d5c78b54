// The verdict on the cluster, its nodes, moves and replica sets as seen from here, and the holders of its tables.

import { EVERY_MS, get, optional } from "./api.js";
import { badge, command, el, empty, fill, known, pending } from "./dom.js";
import { bytes, count } from "./format.js";
import { panel } from "./forms.js";
import { healthBadge, verdictBanner } from "./health.js";
import { balanceButton, nodeActions, progressPart } from "./operations.js";
import { mayOnCluster } from "./permissions.js";
import { measure, table } from "./table.js";

/** The share above which the verdict warns of a disk. */
const DISK_SHARE_HIGH = 0.9;

export function cluster() {
  const banner = verdictBanner();
  const progress = progressPart();
  const nodeList = pending("cluster");
  const setList = el("div");
  const usageList = el("div");

  const refresh = async () => {
    const [shown, moves, usage] = await Promise.all([get("cluster"), optional("cluster", "moves"), optional("cluster", "usage")]);
    const nodes = shown.nodes.map((node) => ({ ...node, departure: moves?.nodes.find(({ id }) => id === node.id)?.departure }));
    const maintained = await Promise.all(nodes.filter((node) => node.maintenance).map(({ id }) => optional("cluster", "nodes", id, "maintenance")));
    const mayOperate = mayOnCluster("alter") && nodes.length > 1;

    banner.show(shown.health);
    balance.hidden = !mayOperate;
    fill(nodeList, nodesOf(nodes, mayOperate && changed));
    progress.show(moves, maintained.filter(Boolean));
    fill(setList, setsOf(shown.replica_sets));
    fill(usageList, known(usage, shared));
  };
  const changed = () => {
    // The page repeats a refresh that fails.
    refresh().catch(() => {});
  };
  const balance = balanceButton(changed);

  const node = el("div", {}, banner.node, el("div", { class: "heading" }, el("h2", {}, "Nodes"), balance), nodeList, progress.node,
    el("h2", {}, "Usage"), usageList, panel("sets", "Replica sets", setList));
  return { title: "Cluster", node, refresh, every_ms: EVERY_MS };
}

/** Returns the used part of the file system of a node's data directory, as a bar with its numbers. */
export function diskUse(node) {
  return known(diskShare(node), (value) => el("span", { title: `${bytes(node.disk_free_bytes)} free` },
    el("meter", { value: value.toFixed(3), high: DISK_SHARE_HIGH, optimum: 0, "aria-label": "Disk usage" }),
    ` ${Math.floor(100 * value)}% of ${bytes(node.disk_total_bytes)}`));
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
  return node[protocol]?.replace(/^(?:0\.0\.0\.0|\[::\]):(\d+)$/, "port $1 on this host") ?? "off";
}

/** Columns for the replicas of a set or of a partition. */
export const REPLICA_COLUMNS = [
  { name: "Replicas", of: ({ replicas }) => replicas.join(", ") },
  { name: "In sync", of: ({ replicas, in_sync }) =>
    (in_sync.length < replicas.length ? badge(in_sync.join(", ") || "none", "bad") : in_sync.join(", ")) },
];

/** Returns the shared tables that are in use, each with its largest holders. */
function shared({ tables, missing_nodes: missing }) {
  const amount = (unit, value) => (unit === "bytes" ? bytes(value) : count(value));
  const holding = ({ unit, holders }) => holders.map(({ holder, held }) => `${holder} (${amount(unit, held)})`).join(", ");
  const inUse = tables.filter(({ used }) => used > 0);
  return [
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

/** Returns the table of nodes. With a function in `changed`, it has their actions. */
function nodesOf(nodes, changed) {
  const stateOf = ({ state, maintenance, departure, copies }) => [known(state, healthBadge), maintenance && [" ", badge("maintenance", "busy")],
    departure && [" ", badge(departure === "removal" ? "leaving" : copies > 0 ? "draining" : "drained", "busy")]];
  return table("Nodes", [
    { name: "Node", kind: "number", of: ({ id }) => String(id) },
    { name: "State", of: stateOf },
    { name: "Disk usage", kind: "name", by: diskShare, of: diskUse },
    nodes.length > 1 && measure("Replicas", "copies"),
    nodes.some(({ rack }) => rack) && { name: "Rack", of: ({ rack }) => rack ?? "–" },
    { name: "Kafka", of: (node) => address(node, "kafka") },
    { name: "Native", of: (node) => address(node, "native") },
    { name: "Console", of: ({ id, admin }) => (id === nodes[0].id ? "this node" : admin) },
    changed && { name: "Action", kind: "action", of: (node) => nodeActions(node, changed) },
  ], nodes.toSorted((a, b) => a.id - b.id));
}

function setsOf(sets) {
  if (sets.length === 0) return empty("A single node has no replica sets.", "To try a local three-node cluster, run ", command("ouzel cluster try"));

  return table("Replica sets", [
    { name: "Set", kind: "number", of: ({ id }) => (id === 0 ? "metadata" : String(id)) },
    { name: "Leader", kind: "number", of: ({ leader }) => leader ?? badge("none", "bad") },
    measure("Term", "term"),
    ...REPLICA_COLUMNS,
    { name: "Lag (entries)", kind: "number", of: ({ leader, lag_entries }) => known(leader === null ? null : lag_entries, count) },
    measure("Partitions", "partitions"),
  ], sets);
}
