// The cluster's health, nodes, traffic, reassignments and replica sets, as this node sees them.

import { EVERY_MS, get, optional } from "./api.js";
import { badge, command, el, empty, fill, known, link, pending } from "./dom.js";
import { byteRate, bytes, count, counted } from "./format.js";
import { panel } from "./forms.js";
import { healthBadge, healthBanner, showHeaderHealth } from "./health.js";
import { balanceButton, nodeActions, progressPart } from "./operations.js";
import { mayOnCluster } from "./permissions.js";
import { LINE_COUNT_MAX, Plot, fittingSpan } from "./plot.js";
import { measure, table } from "./table.js";

/** The share above which the health check warns about a disk. */
const DISK_SHARE_HIGH = 0.9;

export function cluster() {
  const banner = healthBanner();
  const progress = progressPart();
  const nodeList = pending("cluster");
  const charts = nodeCharts();
  const setList = el("div");

  const refresh = async () => {
    const [shown, moves, history] = await Promise.all([get("cluster"), optional("cluster", "moves"), optional("cluster", "history")]);
    const trafficOf = ({ id, state }) => state !== "down" && history?.samples.at(-1)?.nodes.find(({ node }) => node === id);
    const nodes = shown.nodes.map((node) => ({ ...trafficOf(node), ...node, departure: moves?.nodes.find(({ id }) => id === node.id)?.departure }));
    const maintained = await Promise.all(nodes.filter((node) => node.maintenance).map(({ id }) => optional("cluster", "nodes", id, "maintenance")));
    const mayOperate = mayOnCluster("alter") && nodes.length > 1;

    banner.show(shown.health);
    showHeaderHealth(shown);
    balance.hidden = !mayOperate;
    fill(nodeList, nodesOf(nodes, mayOperate && changed), shown.internal_partitions > 0
      && el("p", { class: "hint" }, `The counts on this page include ${counted(shown.internal_partitions, "partition")} of internal topics.`));
    charts.show(history, nodes.map(({ id }) => id).sort((a, b) => a - b));
    progress.show(moves, maintained.filter(Boolean));
    fill(setList, setsOf(shown.replica_sets));
  };
  const changed = () => {
    // The page repeats a refresh that fails.
    refresh().catch(() => {});
  };
  const balance = balanceButton(changed);

  const node = el("div", {}, banner.node, el("h2", {}, "Nodes"), nodeList, progress.node, charts.node,
    panel("sets", "Replica sets", setList),
    el("p", { class: "quiet" }, "To see how close the cluster is to its internal limits, open ", link("#/cluster/limits", "Limits"), "."));
  return { title: "Cluster", actions: [balance], node, refresh, every_ms: EVERY_MS };
}

/** Returns the `node` of the charts with a line for each node, and `show`. A large cluster has no such charts. */
function nodeCharts() {
  const node = el("div", { class: "plots" });
  let charted = null;
  let plots = [];

  const show = (history, ids) => {
    if (charted !== ids.join()) {
      charted = ids.join();
      const plot = (title, field) => new Plot(title, Object.fromEntries(ids.map((id) => [field + id, `node ${id}`])), byteRate, { base: 1024 });
      plots = ids.length > LINE_COUNT_MAX ? [] : [plot("Throughput in", "received"), plot("Throughput out", "sent")];
      node.replaceChildren(...plots.map((one) => one.node));
    }
    const fieldsOf = ({ node: id, received, sent }) => [[`received${id}`, received], [`sent${id}`, sent]];
    const samples = history?.samples.map(({ at_ms, nodes }) => ({ at_ms, ...Object.fromEntries(nodes.flatMap(fieldsOf)) }));
    plots.forEach((plot) => plot.show(history && { ...history, samples }, fittingSpan(history)));
  };
  return { node, show };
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

/** Returns the table of nodes. With a function in `changed`, it has their actions. */
function nodesOf(nodes, changed) {
  const stateOf = ({ state, maintenance, departure, copies }) => [known(state, healthBadge), maintenance && [" ", badge("maintenance", "busy")],
    departure && [" ", badge(departure === "removal" ? "leaving" : copies > 0 ? "draining" : "drained", "busy")]];
  return table("Nodes", [
    { name: "Node", kind: "number", of: ({ id }) => String(id) },
    { name: "State", of: stateOf },
    { name: "Disk usage", kind: "name", by: diskShare, of: diskUse },
    measure("Leaders", "leaders"),
    nodes.length > 1 && measure("Replicas", "copies"),
    measure("In", "received", byteRate),
    measure("Out", "sent", byteRate),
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
