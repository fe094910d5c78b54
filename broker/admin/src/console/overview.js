// The cluster at a glance: its traffic, latency and lag, and its busiest topics, clients and groups.

import { get, optional } from "./api.js";
import { address, diskUse } from "./cluster.js";
import { el, facts, fill, known, link, partialSum, pending, select } from "./dom.js";
import { byteRate, bytes, count, duration, latency, numbered, rate, seconds } from "./format.js";
import { GROUP_COLUMN, LAG_COLUMNS, lagPlots } from "./groups.js";
import { healthBanner, showHeaderHealth } from "./health.js";
import { Plot, SPANS_MS, fittingSpan, withLatest } from "./plot.js";
import { queuesFact, queuesOf } from "./queues.js";
import { table } from "./table.js";
import { TOPIC_COLUMN, TRAFFIC_COLUMNS } from "./topics.js";

/** The broker takes a sample this often. */
const EVERY_MS = 5000;
/** Until a new node has this many samples, the page refreshes faster, so that it shows each one right away. */
const FIRST_SAMPLE_COUNT = 6;
const FIRST_EVERY_MS = 1500;
const RANK_COUNT_MAX = 5;
const CLIENT_COLUMN = { name: "Client", of: ({ client, host }) => el("span", { title: `${client} at ${host}` }, client, " ", el("span", { class: "hint" }, host)) };

export function overview() {
  const banner = healthBanner();
  const summary = pending("cluster");
  const rankings = el("div", { class: "plots" });
  const gaps = el("p", { class: "quiet" });
  const own = el("div");

  const [lag, lagTime] = lagPlots();
  const plots = [
    new Plot("Throughput", { received: "in", sent: "out" }, byteRate, { base: 1024 }),
    new Plot("Produce latency", { p50_us: "p50", p99_us: "p99" }, (us) => latency(us / 1e6), { least: 100, absent: "–" }),
    lag,
    new Plot("Requests", { requests: "total" }, rate),
    new Plot("Connections", { connections: "open" }, count),
    lagTime,
  ];
  let history = null;
  let lags = null;
  const draw = () => {
    plots.forEach((plot) => plot.show([lag, lagTime].includes(plot) ? lags : history, Number(span.value) || fittingSpan(history)));
    const missing = [...new Set(history?.samples.flatMap(({ missing_nodes }) => missing_nodes))].sort((a, b) => a - b);
    fill(gaps, missing.length === 0 ? "Charts include all nodes." : `Shaded periods are missing data from ${numbered("node", missing)}.`,
      " Throughput counts all client traffic, whereas topics only count their records.");
  };
  const span = select([["", "auto"], ...SPANS_MS.map((ms) => [ms, `last ${seconds(ms / 1000)}`])], { id: "field-period", onchange: draw });

  const refresh = async () => {
    const parts = ["history", "topics", "clients", "groups"].map((part) => optional("cluster", part));
    const [cluster, sampled, topics, clients, groups] = await Promise.all([get("cluster"), ...parts]);
    banner.show(cluster.health);
    showHeaderHealth(cluster);
    banner.node.hidden = cluster.health.is_healthy && cluster.health.warnings.length === 0;
    fill(summary, summaryOf(cluster, topics, groups));
    fill(rankings, rankingsOf(topics, clients, groups));
    fill(own, ownNode(cluster));
    history = sampled;
    // The newest point comes from the same response as the ranking, so that the two agree.
    lags = groups ? withLatest(sampled?.lags, totalLag(groups)) : sampled?.lags;
    draw();
  };

  const row = (some) => el("div", { class: "plots" }, some.map((plot) => plot.node));
  const node = el("div", {}, banner.node, summary, el("div", { class: "heading" }, gaps, el("label", { class: "quiet unit" }, "Time range ", span)),
    row(plots.slice(0, 3)), rankings, row(plots.slice(3)), own);
  return { title: "Overview", node, refresh, get every_ms() { return history?.samples.length < FIRST_SAMPLE_COUNT ? FIRST_EVERY_MS : EVERY_MS; } };
}

function totalLag({ groups, complete }) {
  if (!complete || groups.some(({ unknown_partitions }) => unknown_partitions > 0)) return { lag: null, lag_seconds: null };
  const longest = groups.reduce((most, { lag_seconds }) => Math.max(most, lag_seconds), 0);
  const isTimed = longest > 0 || groups.every(({ untimed_partitions }) => untimed_partitions === 0);
  return { lag: groups.reduce((sum, { lag }) => sum + lag, 0), lag_seconds: isTimed ? longest : null };
}

function summaryOf({ nodes, bucket, partitions, internal_partitions }, topics, groups) {
  // As in the health summary, a node is up if it has responded to the health check.
  const upCount = nodes.filter(({ state, live }) => (state ? !["down", "silent"].includes(state) : live)).length;
  const queues = groups ? queuesOf(groups.groups, topics) : [];
  const total = (value, format) => known(topics, ({ topics: all, left_out }) =>
    partialSum(all.filter(({ internal }) => !internal).map(value), left_out > 0, format));
  return facts([
    ["Nodes", link("#/cluster", `${upCount} of ${nodes.length} up`)],
    ["Topics", link("#/topics", total(() => 1, count))],
    // The health summary counts the internal partitions too.
    ["Partitions", [count(partitions), internal_partitions > 0 && [" ", el("span", { class: "hint" }, `(${count(internal_partitions)} internal)`)]]],
    ["Records", total((topic) => topic.records, count)],
    ["Size before replication", total((topic) => topic.bytes, bytes)],
    ["Groups", link("#/groups", known(groups, ({ groups: all, complete }) => partialSum([all.length], !complete, count)))],
    ...(queues.length > 0 ? [["Queues", queuesFact(queues, partialSum([queues.length], !groups.complete, count))]] : []),
    ...(bucket ? bucketFacts(bucket) : []),
  ]);
}

function bucketFacts({ url, remote_bytes, last_backup_age_ms: age }) {
  return [
    ...(remote_bytes > 0 ? [["Tiered", el("span", { title: `Records in tiered storage at ${url}, not counting backups` }, bytes(remote_bytes))]] : []),
    ["Last backup", link("#/backups", age === null ? "none found" : `${duration(age)} ago`)],
  ];
}

function rankingsOf(topics, clients, groups) {
  const traffic = (row) => (row.bytes_in_per_s === null ? null : row.bytes_in_per_s + row.bytes_out_per_s);
  return [
    ranking("Busiest topics", [TOPIC_COLUMN, ...TRAFFIC_COLUMNS], topics?.topics.filter(({ internal }) => !internal), traffic, "No traffic right now."),
    ranking("Busiest clients", [CLIENT_COLUMN, ...TRAFFIC_COLUMNS], clients?.clients, traffic, !clients?.missing && "No traffic right now."),
    ranking("Groups with the most lag", [GROUP_COLUMN, ...LAG_COLUMNS], groups?.groups, ({ lag }) => lag, groups?.complete && "No groups are lagging."),
  ];
}

/** Returns the rows with the highest weights, then those with unknown ones. `none` is false if rows may be missing. */
function ranking(title, columns, rows, weight, none) {
  const first = rows?.filter((row) => weight(row) !== 0).sort((a, b) => weight(b) - weight(a)).slice(0, RANK_COUNT_MAX);
  return el("section", { class: "ranking" }, el("h2", {}, title),
    first?.length > 0 ? table(title, columns, first) : el("p", { class: "quiet" }, (rows && none) || "Unavailable, because part of the cluster is not responding."));
}

function ownNode({ cluster_id, nodes: [node] }) {
  return [el("h2", {}, "This node"), facts([
    ["Disk usage", diskUse(node)],
    ["Shards", link("#/shards", `${node.shards.filter(({ state }) => state === "online").length} of ${node.shards.length} online`)],
    ["Memory", known(node.counters.rss_bytes, bytes)],
    ["Uptime", duration(node.uptime_ms)],
    ["Kafka", address(node, "kafka")],
    ["Native", address(node, "native")],
    ["Cluster ID", cluster_id ?? "–"],
  ])];
}
